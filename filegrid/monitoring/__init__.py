"""Prometheus metrics and slow-request logging for a node."""
