"""The requests of clients that are not compiled. `dynafast._ext.request` serves those on a key or its items.

* `scan`: lists keys. `selection` checks its options, and `rights` limits it to what a token may see.
  `comparison` finds the replicas that have the same records as this node.
* `detours`: lets a scan, or another conversation that a client waits for, go around a silent peer.
* `home_handover`: makes sure that only one node at a time decides on the updates of a key.
* `horizon`: tells clients which lanes of a counter they may fold.
"""
