"""``dynafast backup`` and ``restore``. docs/internals/backup.md describes the directory that they share."""
