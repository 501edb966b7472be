"""Deletes expired atomic values and tombstones in pages, at all leaders at once."""
