"""Expiry, garbage collection, scans, and reads from the disk."""
