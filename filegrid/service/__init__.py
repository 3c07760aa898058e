"""The parts that every twistd service shares: options, logging, monitoring and lifecycle."""
