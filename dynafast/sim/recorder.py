"""Records a run so that a page can play it: messages, faults, and which versions each machine has.

A recorder only observes: it makes no choice, and adds no event to the run. So a recorded run has the same digest.
"""

import re
from collections import deque
from typing import IO, Any

from dynafast._ext.codec import FrameReader
from dynafast._ext.data.atomic import register_of
from dynafast._ext.sim.wires import End
from dynafast.errors import CorruptRecordError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import bare, hinted_for, record_of, stored_as
from dynafast.sim.machines.network import REDIS_CLIENTS
from dynafast.sim.machines.world import MS, START_NS
from dynafast.sim.workloads.ranges import label

MESSAGES_MAX = 40_000  # the last ones; a page of them has about a megabyte
EVENTS_MAX = 2_000
LOOK_NS = 5 * MS  # how often the machines are looked at
VALUE_SHOWN = 40

# What messages are about. Others, such as heartbeats and gossip, are not shown.
KINDS = {
    Op.GET: "ask", Op.PUT: "ask", Op.CHANGE: "ask", Op.GET_FOR_UPDATE: "ask",
    Op.STORE: "write", Op.REPLACE: "write", Op.MERGE: "write",
    Op.FETCH: "read", Op.KEYS: "read", Op.READ: "read",
    Op.PREPARE: "vote", Op.ACCEPT: "vote", Op.PROPOSE: "vote",
}  # fmt: skip
ANSWERS = frozenset({Op.OK, Op.FOUND, Op.WRITTEN, Op.FETCHED, Op.STORED, Op.ERROR})
_SHOWN = re.compile(
    r"(\d+) ((?:fault|faults|start|kill|power|stop|stopped|pause|resume|flush|wipe|ended|leave|join)\b.*)"
)


class Recorder:
    """Records one run. Pass it to `simulate` or `play`, and call `cut` afterwards.

    Args:
        file: receives the trace.
    """

    def __init__(self, file: IO[str] | None = None) -> None:
        self._file = file
        self._messages: deque[list[Any]] = deque(maxlen=MESSAGES_MAX)
        self._count = 0
        self._events: deque[tuple[int, str]] = deque(maxlen=EVENTS_MAX)
        self._readers: dict[End, FrameReader] = {}  # what is delivered may be a piece of a frame
        self._asked: dict[tuple[End, int], bytes] = {}  # the end that gets the answer, id of the request -> key
        self._next_ns = 0
        self._states: list[tuple[int, dict[str, str]]] = []  # when, and what each machine does from then on
        self._walls: list[tuple[int, list[tuple[str, str]]]] = []  # when, and between whom nothing flows from then on
        self._rings: list[tuple[int, list[list[str]]]] = []  # when, and who serves each partition from then on
        self._copies: dict[bytes, list[tuple[int, str, bytes | None]]] = {}  # key -> when which machine got what
        self._last: dict[tuple[bytes, str], bytes | None] = {}

    def write(self, text: str) -> None:
        """Take some lines of the trace."""
        if self._file is not None:
            self._file.write(text)
        for line in text.splitlines():
            if (found := _SHOWN.match(line)) is None:
                continue
            when, what = int(found[1]), found[2]
            if what.startswith("fault ") and self._events and self._events[-1][0] == when:
                self._events.pop()  # the trace has it twice: "kill n1", then "fault kill n1"
            self._events.append((when, what.removeprefix("fault ")))

    def watch(self, sim: SimulatedCluster) -> None:
        """Record this cluster from now on."""
        self._sim = sim
        sim.network.watch = self._arrived

    def _arrived(self, end: End, data: bytes) -> None:
        now = self._sim.world.now
        if now >= self._next_ns:
            self._next_ns = now + LOOK_NS
            self._look(self._sim, now)
        if REDIS_CLIENTS in (end.owner.place, end.far.owner.place):
            return
        for message in self._readers.setdefault(end, FrameReader()).feed(data):
            op, id = message[0], message[1]
            if op in KINDS:
                key = message[2] if isinstance(message[2], bytes) else b""
                self._asked[end.far, id] = ATOMIC_PREFIX + key if op in (Op.CHANGE, Op.GET_FOR_UPDATE) else key
                kind = KINDS[op]
            elif op in ANSWERS and (end, id) in self._asked:
                key = self._asked.pop((end, id))
                kind = "error" if op == Op.ERROR else "answer"
            else:
                continue
            self._count += 1
            self._messages.append([now, end.far.owner.place, end.owner.place, kind, key])

    def _look(self, sim: SimulatedCluster, now: int) -> None:
        """Note what has changed on the machines."""
        states = {
            host.name: "down" if not host.up else "paused" if not host.awake else "full" if host.disk.full else "up"
            for host in sim.hosts
        }
        seer = next((host for host in sim.hosts if states[host.name] == "up"), None)
        if seer is not None:
            _note(self._rings, now, [[peer.name for peer in row] for row in seer.node.cluster.view.holders])
        _note(self._states, now, states)
        _note(self._walls, now, sorted(sim.network.blocked))
        keys = [history.key for history in sim.histories] + [ATOMIC_PREFIX + each.key for each in sim.atomics]
        for key in keys:
            place = stored_as(key)
            for host in sim.hosts:
                try:
                    copy = host.disk.present(place)
                except CorruptRecordError:
                    copy = b""
                if self._last.get((key, host.name)) != copy:
                    self._last[key, host.name] = copy
                    self._copies.setdefault(key, []).append((now, host.name, copy))

    # ---- the end

    def cut(self, title: str, violation: ViolationError | None, replay: str) -> dict[str, Any]:
        """Return the recording, ready for JSON: times in seconds since the beginning, names in place of ids."""
        sim = self._sim
        self._look(sim, sim.world.now)
        sim.world.flush()
        key = self._subject(violation)
        names = {host.id: host.name for host in sim.every_host}
        is_atomic = key.startswith(ATOMIC_PREFIX)
        copies = [
            [_seconds(when), host, _shown(copy, names, is_atomic=is_atomic)]
            for when, host, copy in self._copies.get(key, [])
        ]
        return {
            "title": title,
            "replay": replay,
            "end": _seconds(sim.world.now),
            "key": label(key.removeprefix(ATOMIC_PREFIX)),
            "partition": self._sim.partition(key),
            "replicas": sim.options.replicas,
            "states": [[_seconds(when), states] for when, states in self._states],
            "walls": [[_seconds(when), walls] for when, walls in self._walls],
            "rings": [[_seconds(when), ring] for when, ring in self._rings],
            "events": [[_seconds(when), text] for when, text in self._events],
            "copies": copies,
            "messages": [
                [_seconds(when), source, target, kind, int(about == key)]
                for when, source, target, kind, about in self._messages
            ],
            "left_out": self._count - len(self._messages),
            "broken": None
            if violation is None
            else {
                "promise": violation.invariant,
                "detail": violation.detail,
                "history": [] if violation.history is None else violation.history.lines[-60:],
            },
        }

    def _subject(self, violation: ViolationError | None) -> bytes:
        """Return the key that the recording is about: that of the violation, else the one that changed most often."""
        if violation is not None and violation.history is not None:
            return violation.history.key
        keys = list(self._copies)
        if violation is not None and (found := re.search(r"partition (\d+)", violation.detail)):
            keys = [key for key in keys if self._sim.partition(key) == int(found[1])] or keys
        return max(keys, key=lambda key: (self._differing(key), len(self._copies[key])), default=b"")

    def _differing(self, key: bytes) -> int:
        """Return how many different copies the machines that serve a key have at the end."""
        serving = self._rings[-1][1][self._sim.partition(key)] if self._rings else []
        copies = {self._last.get((key, host)) for host in serving}
        return len({bare(copy) if copy else copy for copy in copies})


def _note(changes: list[tuple[int, Any]], now: int, value: object) -> None:
    if not changes or changes[-1][1] != value:
        changes.append((now, value))


def _seconds(when_ns: int) -> float:
    return round((when_ns - START_NS) / 1e9, 6)


def _shown(copy: bytes | None, names: dict[bytes, str], *, is_atomic: bool) -> dict[str, Any] | None:
    """Return what a machine has of a key: its versions, and for whom it keeps them; None: nothing."""
    if copy is None:
        return None
    if copy == b"":
        return {"damaged": True, "versions": [], "hints": []}
    record = record_of(copy)
    if is_atomic:
        register = register_of(record)
        versions = [[str(register.version), _text(register.value)]]
    else:
        versions = [[f"{actor:x}/{counter}", _text(value)] for actor, counter, _, _, value in record.versions]
    return {"versions": versions, "hints": [names.get(id, id.hex()) for id in hinted_for(copy)]}


def _text(value: bytes | None) -> str | None:
    return None if value is None else value[:VALUE_SHOWN].decode(errors="replace")
