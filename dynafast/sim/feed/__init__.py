"""Simulates consumers of the change feed: runs of seeds, scenarios, and the bugs that they catch."""
