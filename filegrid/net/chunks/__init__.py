"""Requests that write chunks to chunk servers and read them back."""
