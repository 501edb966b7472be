"""Responds to USAGE with the sizes of the keys in a partition, without their values.

This node's replica is enough for statistics, so no other node is asked. It is background work: `Admission` limits it.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import Any

from dynafast._ext.data.atomic import is_atomic_key, register_of
from dynafast._ext.data.record import NEVER, Record
from dynafast._ext.keys import item_key, item_start
from dynafast._ext.request.activity import user_key
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Conversations, Rest, Step
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.core.requests.rights import name_filter
from dynafast.core.requests.sampling import sample_scan
from dynafast.errors import BadRequestError, OverloadedError, UnavailableError
from dynafast.protocol import ATOMIC_PREFIX, messages
from dynafast.protocol.limits import KEY_MAX

REQUESTS_MAX = 4  # at once
READ_COUNT = 64  # records in one slice of work
READS_MAX = 8  # slices for one response
RETRY_AFTER_MS = 100
_OF_EMPTY_KEY = (item_key(b"", b""), ATOMIC_PREFIX + item_key(b"", b""))


class Usage(RequestHandler):
    """Handles USAGE."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._conversations = Conversations(runner, REQUESTS_MAX, awaited=True)

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Usage.served_by(self._usage)

    def _usage(self, connection: Connection, id: int, request: messages.Usage) -> None:
        covers = name_filter(request.prefix, connection.prefix)
        self.cluster.check_partition(request.partition)
        if request.cursor is not None and self.cluster.partition_of(request.cursor) != request.partition:
            raise BadRequestError("the cursor must be null, or come from a response for the same partition")
        if self._conversations.full:
            raise OverloadedError("too many USAGE requests are in flight", {"retry_after_ms": RETRY_AFTER_MS})
        prefix = max(request.prefix, connection.prefix or b"")
        sample = partial(sample_scan, self.runner, connection, prefix, size=0)
        page = self._page(covers, request.partition, request.cursor or b"", sample)
        self._conversations.respond(connection, id, page)

    def _page(
        self, covers: Callable[[str, bytes], bool], partition: int, after: bytes, sample: Callable[..., None]
    ) -> Generator[Step, Any, dict[str, object]]:
        rows: list[list[object]] = []
        cursor = None  # the last place that the caller may know: it must not name a key without the prefix
        reads = records = 0
        while reads < READS_MAX or cursor is None:
            yield Rest()
            if not self.cluster.view.own[partition]:
                raise UnavailableError(f"this node is not a replica of partition {partition}")
            page = self.cluster.replica.scan(partition, after, READ_COUNT)
            if not page:
                cursor = None
                break
            reads += 1
            records += len(page)
            now = self.runner.requests.time
            for object_key, record in page:
                kind, name = user_key(object_key[8:])
                if covers(kind, name):
                    if not isinstance(record, Record):
                        raise UnavailableError(f"a record of partition {partition} is corrupt")
                    if sizes := _value_sizes(object_key, record, now):
                        size = _name_size(object_key, name) + sum(sizes)
                        rows.append([kind, name, size, len(sizes), record.expiry() != NEVER])
                    cursor = object_key
            after = page[-1][0]
            if after != cursor and not after.startswith(_OF_EMPTY_KEY, 8):  # its further items lack the prefix too
                after = cursor = after[:8] + b"\xff" * KEY_MAX
        sample(records=records)
        return {"rows": rows, "cursor": cursor}


def live_size(object_key: bytes, record: Record, now: int) -> int:
    """Return the bytes of a record's name and values, as USAGE counts them; 0 if it has no value."""
    sizes = _value_sizes(object_key, record, now)
    return _name_size(object_key, user_key(object_key[8:])[1]) + sum(sizes) if sizes else 0


def _name_size(object_key: bytes, name: bytes) -> int:
    """Return the length of a key's *name*, or for an item that of its own name."""
    start = item_start(object_key, 8)
    return len(object_key) - start if start else len(name)


def _value_sizes(object_key: bytes, record: Record, now: int) -> list[int]:
    """Return the size of each value that a client would see."""
    if is_atomic_key(object_key):
        register = register_of(record)
        return [] if register.value is None or register.is_over(now) else [len(register.value)]
    versions: list[list[Any]] = record.shown_at(now)
    return [len(version[4]) for version in versions]
