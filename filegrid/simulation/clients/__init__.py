"""Workloads: simulated clients that remember what the grid acknowledged."""
