"""How replicas become equal again.

* `hinted_handoff`: delivers the records that this node keeps for others.
* `anti_entropy`: compares Merkle trees, which `trees` maintains. `pieces` finds the keys in which a large leaf differs.
* `offers`: sends a large record to a replica only once.
* `corrupt_records`, `corrupt_files`: replace what cannot be read with the copies of peers.
* `sync`, `sync_server`: the two sides of copying records in bulk. `responses` parses the records that they send.
"""
