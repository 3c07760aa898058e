"""Fuzz targets for the parsers that read requests, and seeded property tests that use them."""
