"""Scans. `dynafast._ext.request` serves reads and writes of one key, and `dynafast.core.redis` Redis clients.

This package lies above `dynafast.core.repair`, since a scan reads the records of other nodes as repair does. It is no
part of repair, since it changes nothing.
"""
