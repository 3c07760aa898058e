"""The head among its peers: membership, the standby role and the verdicts of health nodes."""
