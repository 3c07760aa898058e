"""Create the home folders of nodes, and run whole grids on one machine."""
