"""The heads' replicated log: local storage, commit pipeline and replication."""
