"""Access keys, chunk tickets and certificate revocations, as all nodes share them."""
