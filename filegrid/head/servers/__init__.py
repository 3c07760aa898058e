"""A head's view of the chunk servers: liveness, replica locations and missing replicas."""
