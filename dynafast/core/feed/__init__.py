"""The change feed at a node (docs/internals/feed.md).

* `log`: the keys that this node has written.
* `polls`: serves that log to consumers, and trims it.
* `sources`: whose logs make up the feed in a cluster with a primary region.
* `heirs`: hands the log to another node before this one leaves.
* `reads`: reads the states of those keys from a quorum.
"""
