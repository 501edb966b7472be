"""Expiry and garbage collection (GC): how records leave the disk without an older value coming back.

No record goes until all members agree. `sweep` reads the expiry index. Each record that is due takes one of four paths:

* **An expired ordinary value** is collected as a tombstone is. While that cannot be done, `sweep` drops its bytes on
  each node, and leaves a marker to be collected.
* **An expired atomic value** is collected as a tombstone is, once the `watermark` of every member has passed its
  expiry. While that cannot be done, `atomic_expiry` turns a page of them into tombstones, which needs only a majority.
* **A tombstone** needs every member. So does any other record that has no valid value left. In `by_page`, the replicas
  verify a page of them, all members pass a `barrier`, and the replicas delete the page.
* **A context that is too long** is trimmed by `by_key`, where every member looks at every key. `by_page` also sends
  those tombstones there whose partition the barrier leaves unclear.

`epochs` has the rules for entering a new GC epoch, and paces the epochs. `page_steps` sends and runs the requests that
work on a page. `backlog` counts the garbage that is overdue.

The loops over records are compiled, and so lie in a lower layer. In ``_ext/data/``, ``index`` is the expiry index,
``due`` reads it in key order, ``gc`` sweeps it, and ``reaping`` verifies and deletes tombstones. In ``_ext/request/``,
``triage`` sorts garbage into pages, and ``expiring`` votes on the expiry of atomic values.
"""
