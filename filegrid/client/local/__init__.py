"""Local files as sources of uploads and targets of downloads."""
