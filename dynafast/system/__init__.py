"""What several layers need of the operating system. The deterministic core imports none of it.

* `children`: starts child processes.
* `node_python`: which Python runs nodes.
* `files`: creates the files that hold data.
* `mounts`: tells an empty mount point from a new directory.
* `kernel`: identifies the running kernel, which containers share.
* `keepalive`: notices callers whose machine has vanished.
* `monotonic`: a clock that keeps counting while the machine is suspended.
* `log_queue`: keeps a server running while its log cannot be written.
* `threads`: starts threads in a server that must survive a limit of them.
* `terminal`: keeps control characters away from a terminal.
"""
