"""Follows a change that the cluster has accepted, and makes in the background."""

import time
from collections.abc import Callable

from dynafast.cli.output import warn
from dynafast.errors import NotReachedError, RequestError
from dynafast.protocol import Next, meaning

CHANGE_S = 30.0  # the permit of an abandoned change blocks others for 10 s, and one attempt can take 5 s
PAUSE_S = 0.2
TELL_S = 10.0


def poll[T](ask: Callable[[], T], timeout: float) -> T:
    """Call *ask*. If nodes are slow or restarting, keep trying for *timeout* seconds after the first failure."""
    deadline = None
    while True:
        try:
            return ask()
        except (NotReachedError, RequestError) as error:
            if isinstance(error, RequestError) and meaning(error.code).then is Next.GIVE_UP:
                raise
            if deadline is None:
                deadline = time.monotonic() + timeout
                warn(f"the change was accepted, but its progress is unknown: {error}")
            elif time.monotonic() >= deadline:
                raise
        time.sleep(PAUSE_S)
