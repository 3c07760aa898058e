"""The read path, from a file's manifest to verified bytes."""
