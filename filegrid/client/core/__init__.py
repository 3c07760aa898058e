"""Building blocks of the client: retries, concurrency limits, batching and the reactor thread."""
