"""Coordination between heads (metadata servers): membership, the standby role, and the health
nodes' reports of which nodes are up.
"""
