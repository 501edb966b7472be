"""A monotonic clock that keeps counting while the machine is suspended, which `time.monotonic` does not.

Timestamps advance by it, in nodes and in clients. ``_ext/wire/reactor.pyx`` reads the same clock.
"""

import sys
import time
from collections.abc import Callable
from functools import partial

monotonic_s: Callable[[], float]
monotonic_ns: Callable[[], int]

if sys.platform == "win32":
    monotonic_s, monotonic_ns = time.monotonic, time.monotonic_ns
else:
    _CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # on macOS the latter counts suspend
    monotonic_s, monotonic_ns = partial(time.clock_gettime, _CLOCK), partial(time.clock_gettime_ns, _CLOCK)
