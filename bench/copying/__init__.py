"""Backups, exports, imports and the change feed."""
