"""A source, its standby and the shipped mirror in the simulator."""
