"""Follows the log of every member, and finishes those of nodes that have left.

Each log has a reader, which repeats three steps:

1. *Poll* (FEED): the node returns keys with tags. Keys whose tags have been delivered are dropped.
2. *Read* (STATES): the same node returns the states of the other keys. Of all readers, only one reads a key at a time,
   so its states arrive in order.
3. *Advance*: once all keys of the poll are delivered, the log's position moves past them.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dynafast._ext.client.link import Ticket
from dynafast._ext.client.messages import Request
from dynafast.client.feed.cursor import Log, Place
from dynafast.client.feed.deliveries import Deliveries
from dynafast.client.feed.requests import Asker, Requests
from dynafast.client.feed.scan import states_in, unread_error
from dynafast.errors import (
    DynafastError,
    NotReachedError,
    PeerProtocolError,
)
from dynafast.protocol import FEED_KEYS_MAX, Op

WAIT_MS = 1000  # of a poll


@dataclass(slots=True, eq=False)
class _Reader(Asker):
    """The work on one log.

    Attributes:
        tags: the keys of the last poll that are not delivered yet, each with its tag.
        position: the one that the log reaches with them.
        goal: the turn of a poll, and the head that it has returned; None once the log has reached that.
        turn: the turn in which the last request was sent.
        server: the id of the node to which that was sent.
    """

    tags: dict[bytes, int] = field(default_factory=dict)
    position: bytes | None = None
    goal: tuple[int, bytes] | None = None
    turn: int = 0
    server: bytes = b""


class LogReaders:
    """The readers of one consumer. They move the positions in *place*, and add states to *deliveries*.

    Args:
        existing: whether the consumer also wants what was written before its first cursor.

    Attributes:
        readers: by node id.
        turn: the number of requests sent so far, by which `Place` orders events.
    """

    def __init__(
        self, prefix: bytes, place: Place, requests: Requests, deliveries: Deliveries, *, existing: bool
    ) -> None:
        self.readers: dict[bytes, _Reader] = {}
        self.turn = 0
        self._prefix, self._existing = prefix, existing
        self._place, self._requests, self._deliveries = place, requests, deliveries

    def expects_head(self, turn: int) -> bool:
        """Whether a log whose node is not failing has yet to be read to a head from after *turn*."""
        failing = {id for id, reader in self.readers.items() if reader.failures}
        return any(log.fresh <= turn and id not in failing for id, log in self._place.logs.items())

    def send(self, now: float) -> None:
        """Send the next request of each reader that can."""
        for id, log in self._place.logs.items():
            reader = self.readers.setdefault(id, _Reader())
            address = self._place.address_of(log)
            if reader.ticket is not None or now < reader.due or not address:
                continue
            if self._requests.avoids(address):
                # Its keys stay free for the other readers.
                self._requests.put_off(reader, address)
                continue
            reader.keys = self._next_keys(reader, FEED_KEYS_MAX)
            wait_ms = 0
            if reader.keys:
                request = Request(Op.STATES, (reader.keys,))
            elif reader.tags or (self._place.is_new and log.fresh):
                continue
            else:
                if self._existing and not self._place.is_new:
                    log.rewind_if_unread()
                if log.keeper is None:
                    wait_ms = WAIT_MS if log.fresh and reader.goal is None else 0
                    request = Request(Op.FEED, (self._prefix, log.position, wait_ms))
                else:
                    request = Request(Op.KEPT_FEED, (id, self._prefix, log.position))
            reader.server = log.keeper or id
            self.turn += 1
            reader.turn = self.turn
            self._requests.send(reader, address, request, wait_ms)

    def receive(self) -> bool:
        """Handle the requests that have ended. Return whether a log that has never reached its head has progressed.

        The other logs may move forever without bringing the end of an iteration nearer.
        """
        has_progressed = False
        for id, reader in list(self.readers.items()):
            if (log := self._place.logs.get(id)) is not None:
                is_awaited = not log.fresh
                if self._requests.collect(reader, partial(self._take, id, log, reader)) and is_awaited:
                    has_progressed = True
        self._place.close_finished()
        for id, reader in list(self.readers.items()):
            if id not in self._place.logs:
                self._requests.end(self.readers.pop(id))
            elif reader.tags and reader.ticket is None:
                # Other readers may have delivered all its keys. One that is left shows that they have not.
                self._next_keys(reader, 1)
                self._advance(id, reader)
        return has_progressed

    def _next_keys(self, reader: _Reader, count: int) -> list[bytes]:
        """Return the first keys of a reader that no request is reading. Drop the delivered ones that precede them."""
        return self._deliveries.tags.next_keys(reader.tags, self._requests.reading, count)

    def _take(self, id: bytes, log: Log, reader: _Reader, keys: list[bytes], ticket: Ticket) -> DynafastError | None:
        """Take in the outcome of a reader's request. Return why it should be sent again."""
        response = self._requests.response(ticket)
        if isinstance(response, DynafastError):
            return response
        if response.get("node") != reader.server:
            if not keys:  # it may know where the member has gone
                self._place.learn(checked_poll(response), self.turn, new=self._place.is_new)
            return NotReachedError(f"another node listens at {ticket.link.address}")
        if keys:
            return self._take_states(id, reader, keys, states_in(response, keys))
        self._take_poll(id, log, reader, checked_poll(response))
        return None

    def _take_poll(self, id: bytes, log: Log, reader: _Reader, response: dict[str, Any]) -> None:
        place = self._place
        if response["lost"] or (log.position is None and not place.is_new):
            place.lose(log.host, self.turn)
            reader.goal = None
        place.report(log, response["w"], self.turn)
        reader.tags = dict(zip(response["keys"], response["tags"], strict=True))
        reader.position = response["position"]
        reader.goal = reader.goal or (reader.turn, response["head"])
        self._advance(id, reader)
        place.learn(response, self.turn, new=self._place.is_new)
        place.pass_ended(response, reader.turn)

    def _take_states(self, id: bytes, reader: _Reader, keys: list[bytes], states: list[Any]) -> DynafastError | None:
        self._deliveries.states += self._deliveries.tags.deliver(reader.tags, keys, states)
        self._advance(id, reader)
        return None if any(states) else unread_error(keys[0])

    def _advance(self, id: bytes, reader: _Reader) -> None:
        """Move a position past the last poll, if all its keys are delivered."""
        if reader.tags:
            return
        log = self._place.logs[id]
        self._deliveries.moved |= log.position != reader.position
        log.position = reader.position
        if reader.goal is not None and reader.position is not None and reader.position >= reader.goal[1]:
            log.fresh, reader.goal = reader.goal[0], None


def checked_poll(response: dict[str, Any]) -> dict[str, Any]:
    """Return a response to FEED. Raises PeerProtocolError if it is malformed."""
    match response:
        case {"lost": bool(), "position": bytes(), "head": bytes(), "keys": [*keys], "tags": [*tags], "w": int()}:
            listed = (
                _are_all(_is_member, response.get("members"))
                and _are_all(partial(_is_row, 3), response.get("kept", []))
                and _are_all(partial(_is_row, 2), response.get("ended", []))
            )
            if listed and len(keys) == len(tags) and set(map(type, keys)) <= {bytes}:
                return response
    raise PeerProtocolError("a response to FEED is malformed")


def _are_all(is_valid: Callable[[object], bool], rows: object) -> bool:
    return isinstance(rows, list) and all(map(is_valid, rows))


def _is_row(count: int, row: object) -> bool:
    return isinstance(row, list) and [type(field) for field in row] == [bytes] * count


def _is_member(row: object) -> bool:
    match row:
        case [bytes(), int(), str(), None | str()]:
            return True
    return False
