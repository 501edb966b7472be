"""How far each request is from its floor, the least that any program needs for the same work.

* `counts` counts fsyncs, packets, records and Python calls.
* `times` compares CPU times with those of `server`, of `rocksdb` and of a bare socket.
* `command` shows both.
"""
