"""Settings of services and clients, and how they are parsed and validated."""
