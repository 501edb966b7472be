# Only compiled code uses this module: see outcomes.pxd.
