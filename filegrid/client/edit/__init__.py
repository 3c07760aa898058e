"""Edits in place: a local draft of a file that is published as a new version."""
