"""The write path, from a source of bytes to a published file."""
