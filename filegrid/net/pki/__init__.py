"""The grid's certificate authority, certificates, credentials and invitations."""
