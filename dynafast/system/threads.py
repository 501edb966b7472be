"""Starts threads in a server that must survive a limit of threads, such as a container's pids limit or TasksMax."""

import threading
from collections.abc import Callable


def try_thread(run: Callable[[], object], name: str) -> threading.Thread | None:
    """Start a daemon thread. Return None if the system grants none now: the caller must then put its work off."""
    thread = threading.Thread(target=run, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


def can_start_thread() -> bool:
    """Return whether the system grants another thread now."""
    thread = try_thread(lambda: None, "probe")
    if thread is not None:
        thread.join()
    return thread is not None
