"""Administrative calls: accounts, grants, share links, status and backups."""
