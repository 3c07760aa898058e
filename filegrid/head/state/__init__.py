"""The replicated state machine: the namespace, sessions, and the log commands that change them."""
