"""An HTTP/1.1 server, used by gateways and by the monitoring endpoint of each node."""
