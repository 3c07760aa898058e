"""The simulated clock, threads, network and disks."""
