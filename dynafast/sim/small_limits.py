"""Shrinks the limits on messages and pages, as FoundationDB's simulator does with its knobs.

A run has so few records that each message and each page would hold them all. With small limits, it also reaches the
code that continues after a full one. No limit here may matter for correctness.
"""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from dynafast.client.counters import reading
from dynafast.core.background import packing
from dynafast.core.copies import page_reads
from dynafast.core.feed import log, reads
from dynafast.core.gc import atomic_expiry, barrier, by_key, by_page
from dynafast.core.membership import leave
from dynafast.core.repair import (
    anti_entropy,
    corrupt_files,
    corrupt_records,
    hinted_handoff,
    offers,
    pieces,
    sync,
    sync_server,
    trees,
)
from dynafast.core.transfer import copying, drop, scheduler, stream
from dynafast.sim.bugs.patches import Patch, applied, instead


def _shrunk(name: str, value: int, *modules: object) -> list[Patch]:
    """Return the patches for a constant, of which each of the *modules* has a copy."""
    return [instead(module, name, value) for module in modules]


SMALL_LIMITS = {
    "records": [
        *_shrunk("MESSAGE_RECORDS_MAX", 2, anti_entropy, hinted_handoff, leave, packing, sync),
        *_shrunk("SCRUB_RECORDS", 2, trees),
    ],
    "bytes": [
        *_shrunk("MESSAGE_BYTES_MAX", 100, packing, sync_server),
        *_shrunk("BYTES_MAX", 100, hinted_handoff),
        *_shrunk("OFFER_BYTES", 0, offers),
    ],
    "listings": [
        *_shrunk("MESSAGE_KEYS_MAX", 2, anti_entropy, sync),
        *_shrunk("PAGE_KEYS", 3, anti_entropy, pieces),
        *_shrunk("RESPONSE_KEYS_MAX", 2, sync_server),
        *_shrunk("GROUPS_MAX", 2, pieces),
        *_shrunk("RUN_KEYS", 1, pieces),
        *_shrunk("FEW", 0, sync),
    ],
    "leaves": [
        *_shrunk("INNER_MAX", 1, anti_entropy),
        *_shrunk("SPARSE_LEAVES", 1, pieces),
    ],
    "streams": [
        *_shrunk("PAGE_BYTES", 100, stream),
        *_shrunk("READ_MAX", 2, stream),
        *_shrunk("MERGE_MAX", 1, stream),
        *_shrunk("CLEAR_OPS_MAX", 1, copying),
        *_shrunk("BATCH_OPS_MAX", 1, drop),
    ],
    "gc": [
        *_shrunk("HINT_SEEKS_MAX", 1, barrier),
        *_shrunk("ROUND_BYTES_MAX", 1, by_key),
    ],
    "feed": [
        *_shrunk("READ_ENTRIES", 8, log),
        *_shrunk("READ_KEYS", 4, log),
        *_shrunk("SIZE_MAX", 200, reads),
    ],
    "copies": [
        *_shrunk("READ_COUNT_MAX", 2, page_reads),
        *_shrunk("PACKED_COUNT", 2, page_reads),
        *_shrunk("UNPACKED_COUNT", 2, page_reads),
    ],
    "counters": _shrunk("FIRST_COUNT", 1, reading),
}

# These make background work wait for its turn. Only drills draw them.
SMALL_QUEUES = {
    "gc_queues": [
        *_shrunk("QUEUE_BYTES", 8000, atomic_expiry, by_page),
        *_shrunk("WINDOW_PAGES", 1, atomic_expiry),
        *_shrunk("WAITING_MAX", 2, by_key),
        *_shrunk("CONFIRMED_KEYS_MAX", 16, by_page),
    ],
    "repair_queues": [
        *_shrunk("CONVERSATIONS_MAX", 1, anti_entropy, corrupt_records, drop),
        *_shrunk("DIFFERING_MAX", 2, anti_entropy),
        *_shrunk("HELD_BACK_MAX", 2, anti_entropy),
        *_shrunk("MESSAGES_MAX", 1, hinted_handoff),
        *_shrunk("TOGETHER_MAX", 3, corrupt_files),
    ],
    "transfer_queues": [
        *_shrunk("BULK_MAX", 1, scheduler),
        *_shrunk("URGENT_MAX", 1, scheduler),
        *_shrunk("BATCHES_MAX", 1, scheduler),
    ],
}


@contextmanager
def shrunk(names: Iterable[str]) -> Iterator[None]:
    """Apply some groups of `SMALL_LIMITS` or `SMALL_QUEUES` during a ``with`` block."""
    with ExitStack() as stack:
        for name in names:
            for patch in (SMALL_LIMITS | SMALL_QUEUES)[name]:
                stack.enter_context(applied(patch))
        yield
