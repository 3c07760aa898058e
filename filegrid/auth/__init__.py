"""Authentication code that all nodes share: access keys, chunk tickets and revocations."""
