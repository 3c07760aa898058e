"""Calls to the heads: leader discovery, sessions, retries and batching."""
