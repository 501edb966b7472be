"""The process beside a node that runs the Lua scripts of Redis clients, and the limits of a script."""

LIMIT_S = 1.0  # seconds of CPU time
MEMORY_MAX = 64 * 1024 * 1024  # bytes of Lua's values
RESULT_MAX = 32 * 1024 * 1024  # bytes of its reply and of the new value of its key; also of what cjson encodes
OUT_OF_MEMORY = f"the script needs more than {MEMORY_MAX >> 20} MiB of memory: nothing was done"
