"""The process around the core of a node, on trio: sockets, timers, syncs, signals, and the supervisor of workers."""
