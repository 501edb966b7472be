ORDINARY: object
ATOMIC: object
COUNTERS: object
