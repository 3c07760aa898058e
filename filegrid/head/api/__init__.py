"""The requests that heads answer, and the permissions that each requires."""
