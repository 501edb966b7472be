"""Which nodes are members of the cluster, which nodes should serve each partition, and which nodes do.

* `entries`: one entry for each member, which gossip merges.
* `versions`: what the version of an entry counts.
* `placement`: computes the targets of each partition from the members.
* `placement_0_6`: the shares that apply while a member runs release 0.6.0.
* `regions`: places each region by itself, and says who keeps the seats that a region cannot hold.
* `seats`: which nodes serve each partition now.
* `sources`: from which of them a node should copy.
* `tolerance`: how many hosts may fail.
* `witnesses`: which hosts can vouch for a node, and verify its time.
* `heartbeats`: how often they hear from each other.
* `identity`: what a data directory stores of all this.
* `compatibility`: with which releases a node serves.
* `state`: `ClusterState` joins them, and derives the view that requests use.
"""
