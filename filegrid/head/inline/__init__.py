"""Inline data: the contents of small files, kept in the log until they are flushed."""
