"""Reads and writes the key of one session, and resolves its siblings. `rules` decides what to write.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Generator
from contextlib import suppress
from typing import Any, NamedTuple

from dynafast._ext.client.exchange import Batch, Exchange
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import to_ms
from dynafast.client.calls import Call, Step
from dynafast.client.calls.misses import Miss, miss_in
from dynafast.client.results import GetResult, PutResult
from dynafast.errors import RefusedError, RequestError, ThrottledError, UnavailableError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.protocol.prefix_limits import Metering
from dynafast.sessions.values import Marker, Save, decode, encode, same_change, winner

SEARCH_S = 0.25  # for asking each replica about a session that a quorum has missed

type Steps[T] = Generator[Step, Any, T]


class Record(NamedTuple):
    """What a session's key holds.

    Attributes:
        value: the winner of its siblings; None if nothing was found.
        context: for the put that is to replace them.
        expires_ms: when the winner expires.
        touchable: the stored bytes, if their expiry can be changed without writing a new version.
        miss: what it means that the read has found nothing; None if it has found something, or there was no read.
    """

    value: Save | Marker | None = None
    context: bytes | None = None
    expires_ms: int = 0
    touchable: bytes | None = None
    miss: Miss | None = None


class Records:
    """The requests of one operation. The *call* must have no resolver, to see all siblings."""

    def __init__(self, call: Call) -> None:
        self._call, self._core = call, call._core

    def now_ms(self) -> Steps[int]:
        """Return the cluster's time, by which values expire. A new client learns it from its first response."""
        if not self._core.time:
            yield from self._call.ring(None, at=None)
        return to_ms(self._core.time)

    def peek(self, key: bytes) -> Steps[Record]:
        """Read a key once, which is enough for one that is usually empty."""
        found = yield from self._call.get(key)
        if len(found.versions) > 1 and (yield from self._drop_lasting_losers(key, found)):
            found = yield from self._call.get(key)
        return _resolved([found]) if found else Record(miss=miss_in(found._flags()))

    def try_peek(self, key: bytes) -> Steps[Record]:
        """Do as `peek`, but count a key that cannot be read as hidden."""
        with suppress(ThrottledError, UnavailableError):
            return (yield from self.peek(key))
        return Record(miss=Miss.HIDDEN)

    def read(self, key: bytes) -> Steps[Record]:
        """Read a key, and look harder if an outage may be hiding it."""
        record = yield from self.peek(key)
        if record.miss is Miss.HIDDEN and (copies := (yield from self._ask_each_replica(key))):
            return _resolved(copies)
        return record

    def _ask_each_replica(self, key: bytes) -> Steps[list[GetResult]]:
        """Return what single replicas have. Two that have just come back form a quorum, but know no new session."""
        addresses = self._core.seeds if self._core.ring is None else self._core.ring.serving(key)
        deadline = min(self._call.after(SEARCH_S), self._call._deadline)

        def ask(address: str) -> Exchange[GetResult]:
            request = Request(Op.GET, (key,), {"r": 1}, timed=True, result=GetResult)
            return Exchange(self._core, request, deadline, self._call._owner, only=address)

        responses = yield from Batch(self._core, [ask(address) for address in addresses])
        return [found for found in responses if isinstance(found, GetResult) and found]

    def _drop_lasting_losers(self, key: bytes, found: GetResult) -> Steps[bool]:
        """Siblings expire separately. If a loser would outlive the winner, keep only the winner, and return True."""
        record, last_ms = _resolved([found]), _last_expiry_ms(found)
        if record.value is None or last_ms <= record.expires_ms:
            return False
        until_ms = last_ms if isinstance(record.value, Marker) else record.expires_ms
        with suppress(RequestError):  # the next read tries again
            yield from self._store(key, record.value, found.context, max(1, until_ms - to_ms(self._core.time)))
        return True

    def put(self, key: bytes, value: Save | Marker, context: bytes | None, ttl_ms: int) -> Steps[PutResult | None]:
        """Put a value. If the key has too many siblings, merge them; return None if a marker then beats a save."""
        while True:
            try:
                return (yield from self._store(key, value, context, ttl_ms))
            except RefusedError as error:
                if error.code != "too-many-versions" or not self._call.has_time(0.0):
                    raise
            found = yield from self._call.get(key)
            merged, now_ms = winner([*map(decode, found.values), value]), to_ms(self._core.time)
            if isinstance(merged, Marker):
                if isinstance(value, Save):
                    return None
                ttl_ms = max(ttl_ms, _last_expiry_ms(found) - now_ms)
            elif merged != value:
                ttl_ms = max(1, _resolved([found]).expires_ms - now_ms)
            value, context = merged, found.context

    def touch(self, key: bytes, record: Record, ttl_ms: int) -> Steps[bool]:
        """Change the expiry of the very version that was read. Return False if it is not the key's only one."""
        if record.touchable is None:
            return False
        try:
            yield from self._send(key, record.touchable, record.context, ttl_ms, Metering.EXEMPT, only=True, touch=True)
        except RefusedError as error:
            if error.code != "conflict":
                raise
            return False
        return True

    def _store(self, key: bytes, value: Save | Marker, context: bytes | None, ttl_ms: int) -> Steps[PutResult]:
        """Put a value. A marker ends a session, so it passes the limits on its prefix as a delete does."""
        metering = Metering.EXEMPT if isinstance(value, Marker) else Metering.CHECKED
        return self._send(key, encode(value), context, ttl_ms, metering)

    def _send(
        self, key: bytes, value: bytes, context: bytes | None, ttl_ms: int, metering: Metering, **flags: bool
    ) -> Steps[PutResult]:
        """Send a put, and once more as a new write if the outcome stays unknown. At worst, that adds an equal sibling.

        The client's own retry must take effect once, so it needs replicas that a new write can do without.
        """

        def attempt() -> Exchange[PutResult]:
            _, options = self._call._change_options()
            write_id = metering.write_id(self._core.random.randbytes)
            return self._call._writing(PutResult, key, value, context, {**options, **flags, "ttl": ttl_ms}, write_id)

        try:
            return (yield from attempt())
        except WriteUncertainError:
            self._call._renew_limit(None)
        return (yield from attempt())


def _resolved(reads: list[GetResult]) -> Record:
    siblings = [(decode(version.value), to_ms(version.end)) for found in reads for version in found.versions]
    value = winner([sibling for sibling, _ in siblings])
    expires_ms = max(end_ms for sibling, end_ms in siblings if same_change(sibling, value))
    is_alone = len(reads[0].versions) == 1 and all(sibling == value for sibling, _ in siblings)
    return Record(value, reads[0].context, expires_ms, reads[0].value if is_alone else None)


def _last_expiry_ms(found: GetResult) -> int:
    return max((to_ms(version.end) for version in found.versions), default=0)
