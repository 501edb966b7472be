"""Checks of arguments, at the level of C. See ``_ext/client/arguments.pyx``."""


cpdef as_bytes(data, what)
cpdef as_key(key)
cpdef as_value(value)
cpdef as_seconds(duration)
cpdef check_context(context)
