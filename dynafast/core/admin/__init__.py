"""The requests with which operators inspect and maintain a cluster.

* `status`: STATUS and RING.
* `plan`: what a change of the members would move.
* `check`: compares the replicas of every partition.
* `compaction`: COMPACT, and the store's metrics.
* `upgrade`: checks that all members run this release.
* `top`: the hottest keys, the busiest clients and the slow log.
* `usage`: the sizes of keys.
"""
