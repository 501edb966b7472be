"""Keeps a copy from deleting a counter's lanes before it has the base into which they were folded.

The change feed has no order between keys. A consumer that lags behind reads a lane as it is now, and so finds it
deleted before it gets to the change of the base. A scan needs no such care, since it reads the base after the lanes.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable

from dynafast._ext.states import StatePage
from dynafast.client.counters.layout import BASE, window_id
from dynafast.client.feed import Change
from dynafast.copies.jobs import Job
from dynafast.copies.states import State
from dynafast.protocol import ITEM_PREFIX


def write_with_bases(
    page: StatePage, read: Callable[[list[bytes]], Job[list[Change]]], write: Callable[[StatePage], Job[None]]
) -> Job[None]:
    """Call *write* with the states of a page. Its deleted lanes come last, after their bases as *read* finds them."""
    bases = _bases_of_deleted_lanes(page)
    if not bases:
        yield from write(page)
        return
    yield from write(page.without(set(bases)))
    found = yield from read(sorted(set(bases.values())))
    yield from write(StatePage.of([base for base in found if base.versions]))
    yield from write(StatePage.of([State(lane, ()) for lane in bases]))


def _bases_of_deleted_lanes(page: StatePage) -> dict[bytes, bytes]:
    """Return the stored key of each deleted lane, with that of its base."""
    rows = page.split((ITEM_PREFIX,))[0].rows() if page.deletions else []
    windows = {key: window_id(key) for key, *_, values in rows if not values}
    return {key: id + BASE for key, id in windows.items() if id is not None and key != id + BASE}
