"""Remote calls over TLS connections: links, dispatch, flow control and dialling."""
