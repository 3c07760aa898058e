"""The leader's replica maintenance: re-replication, rebalancing, draining, garbage collection."""
