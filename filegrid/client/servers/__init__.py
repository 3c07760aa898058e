"""The client's view of the chunk servers, and the context that reads and writes share."""
