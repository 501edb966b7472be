# Only compiled code uses this module: see full_disk.pxd.
