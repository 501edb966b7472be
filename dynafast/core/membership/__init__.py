"""How nodes become members, hear of each other, and leave.

* `gossip`: spreads the members' entries.
* `view_refresh`: applies a change of the members to the partitions, a group at a time.
* `incarnations`: decides which process may speak for a node, if its data directory was copied.
* `milestones`: lets other members recognise a copy that was made while its node ran.
* `join`, `join_server`: the new node's side of a join, and the member's.
* `shared_addresses`: refuses a new node that would make one machine two hosts.
* `reachability`: gives no seat to a node before a member has reached it.
* `member_changes`: the requests to leave, to remove a dead node, and to set a weight.
* `region_growth`: adds a region to a running cluster.
* `leave`: empties a node that was told to leave.
"""
