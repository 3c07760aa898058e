"""Local disk I/O, and the file formats that several kinds of node share."""
