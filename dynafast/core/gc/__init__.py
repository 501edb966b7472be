"""Expiry and garbage collection (GC): how records leave the disk without an older value coming back.

`sweep` reads the expiry index, and passes each record that is due to one of four paths:

* **A record in which everything has expired** needs no agreement. `sweep` deletes it on each node.
* **An expired atomic value** needs a majority. `atomic_expiry` turns a page of them into tombstones.
* **A tombstone** needs every member. In `by_page`, the replicas verify a page of them, all members pass a `barrier`,
  and the replicas delete the page.
* **Anything else** goes to `by_key`, where every member looks at every key. That is a long context, a tombstone whose
  partition the barrier leaves unclear, and every tombstone while a member runs a release without barriers.

`epochs` has the rules for a new GC epoch, `page_steps` sends the steps of pages, and `backlog` counts what is overdue.

The loops over records are compiled, and so lie in a lower layer. In ``_ext/data/``, ``index`` is the expiry index,
``gc`` sweeps it, and ``reaping`` verifies and deletes tombstones. In ``_ext/request/``, ``triage`` sorts garbage into
pages, and ``expiring`` votes on the expiry of atomic values.
"""
