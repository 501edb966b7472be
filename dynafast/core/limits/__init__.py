"""The limits on prefixes (docs/internals/limits.md). `dynafast._ext.wire.gate` checks each request against them.

* `enforcement`: keeps the gate in step with the cluster's settings, and tells other nodes what it has admitted.
* `stored`: counts the bytes that tenants store.
* `listing`: responds with the limits and their present use.
"""
