"""Benchmarks of real multi-process grids, each with a baseline from the same machine and run."""
