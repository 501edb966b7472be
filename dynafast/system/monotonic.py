"""A monotonic clock that keeps counting while the machine is suspended, which `time.monotonic` does not.

Timestamps advance by it. ``_ext/wire/reactor.pyx`` and ``_ext/client/boottime.pyx`` read the same clock.
"""

import sys
import time
from collections.abc import Callable
from functools import partial

monotonic_ns: Callable[[], int]
monotonic_s: Callable[[], float]

if sys.platform == "win32":
    monotonic_ns, monotonic_s = time.monotonic_ns, time.monotonic
else:
    _CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # on macOS the latter counts suspend
    monotonic_ns, monotonic_s = partial(time.clock_gettime_ns, _CLOCK), partial(time.clock_gettime, _CLOCK)
