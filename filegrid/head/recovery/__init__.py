"""Metadata backups, and disaster recovery after the loss of the heads or their quorum."""
