"""The S3 API. Buckets are the grid's top-level folders."""
