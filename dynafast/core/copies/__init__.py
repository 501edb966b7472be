"""What backups, restores and standbys need of a node. `dynafast.copies` has the programs that use it.

* `page_reads`: reads the states of a range of the ring.
* `apply`: writes such states. `apply_state` makes their records, and `apply_rows` takes the keys one by one. The
  compiled ``apply_page`` takes whole pages.
* `standby`: keeps the cluster's role, and refuses the writes that it forbids.
"""
