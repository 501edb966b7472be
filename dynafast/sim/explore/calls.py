"""The kinds of call, and how each enters into the history what it has sent and what it was told."""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any

from dynafast._ext.client.link import Ticket
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import to_ms
from dynafast.client import atomic_calls
from dynafast.client.calls import Call
from dynafast.client.results import GetResult, PutResult, lww
from dynafast.errors import DynafastError, PeerProtocolError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.checks.atomic import Operation
from dynafast.sim.explore.clients import TrialClient
from dynafast.sim.explore.cluster import Cluster
from dynafast.sim.explore.history import DAY_S, History, LastRead, Read, Shown, TrialWrite
from dynafast.sim.explore.schedule import LAST_READER, Begin, Setup, number_of
from dynafast.sim.explore.wires import Receiver, Wire
from dynafast.sim.machines.world import EPOCH_MS, MS
from dynafast.sim.workloads.programs import waits
from dynafast.sim.workloads.redis import REPLY, UNKNOWN, encoded
from dynafast.sim.workloads.redis_atomic import AtomicCommand

QUORUM = 2

Steps = Generator[Any, Any, Any]


@dataclass(slots=True)
class Scene:
    """What the calls of one trial share.

    Attributes:
        writes: each write by its id, or by its value if a node chose the id.
        busy: the callers who wait for the end of a call.
    """

    cluster: Cluster
    setup: Setup
    key: bytes
    history: History
    writes: dict[object, TrialWrite] = field(default_factory=dict)
    busy: set[str] = field(default_factory=set)

    def end(self, begin: Begin, kind: str, outcome: str) -> None:
        """Note the end of a call."""
        self.busy.remove(begin.caller)
        self.history.outcomes.append((kind, outcome))

    def connect_redis(self, begin: Begin, receiver: Receiver) -> Wire:
        """Open the connection of a Redis call, and return the wire for its commands."""
        return self.cluster.connect(begin.client, self.node_of(begin), receiver, redis=True).requests

    def node_of(self, begin: Begin) -> int:
        """Return the node that a Redis call goes to."""
        return begin.via[0] % len(self.cluster.machines) if begin.via else 0


class LibraryCall:
    """A call of the Python client.

    Attributes:
        is_writing: whether its latest request changes the key.
    """

    def __init__(self, scene: Scene, begin: Begin, client: TrialClient) -> None:
        self.scene, self.begin, self.client = scene, begin, client
        self.is_writing = False
        self.has_lww = scene.setup.lww and begin.kind == "get" and begin.client != LAST_READER
        self.region = scene.setup.region_of(begin.via)
        self.number = number_of(begin.client)

    def start(self) -> None:
        """Send the first request."""
        self.client.start(self.begin, self.scene.setup.ids, self._script(), self.sent)

    def hedge(self) -> None:
        """Let the client hedge the request in flight."""
        self.client.hedge()

    def _script(self) -> Steps:
        call = Call(self.client.core, self.client, lww if self.has_lww else min)
        call._limit(self.scene.setup.timeout_s)
        try:
            yield from waits(self.steps(call))
        except PeerProtocolError:
            raise
        except DynafastError as error:
            outcome = "uncertain" if isinstance(error, WriteUncertainError) else "refused"
        else:
            outcome = "ok"
        self.ended(outcome)
        self.scene.end(self.begin, self.begin.kind, outcome)

    def steps(self, call: Call) -> Steps:
        """Make the call."""
        raise NotImplementedError

    def sent(self, request: Request, ticket: Ticket) -> None:
        """Note a request that the client sends."""

    def ended(self, outcome: str) -> None:
        """Note the end of the call."""


class OrdinaryCall(LibraryCall):
    """A call on an ordinary key. Its requests are watched, since ``update`` and others do not return what they read."""

    _request: Request | None = None  # the latest
    _tickets: tuple[Ticket, ...] = ()  # of that request, and of the copies that it races
    _left_behind: tuple[Ticket, ...] = ()  # on which earlier copies of the latest write may yet get their response
    _sent_ns = 0
    _write: TrialWrite | None = None  # the write that has no outcome yet
    _shown: Shown | None = None  # what the latest context stands for
    _count = 0  # of its writes

    def steps(self, call: Call) -> Steps:
        """See `LibraryCall`."""
        key, r, ttl = self.scene.key, self.begin.r, self.begin.ttl_ms / 1000 or None
        value = b"twin" if self.scene.setup.twins else self.begin.client.encode()
        match self.begin.kind:
            case "get":
                yield from call.get(key, r=r)
            case "put" | "overwrite" as kind:
                yield from call.put(key, value, overwrite=kind == "overwrite", ttl=ttl)
            case "put-twice":
                written = yield from call.put(key, value)
                yield from call.put(key, value, written.context, ttl=ttl)
            case "replace":
                found = yield from call.get(key, r=r)
                yield from call.put(key, value, found.context, ttl=ttl)
            case "update":
                yield from call.update(key, lambda _old: value, r=r, ttl=ttl)
            case "remove" | "delete" as kind:
                yield from call.delete(key, overwrite=kind == "delete", r=r)
            case "touch":
                yield from call.touch(key, self.number * DAY_S, r=r)

    def sent(self, request: Request, ticket: Ticket) -> None:
        """See `LibraryCall`."""
        self._note_response()
        self._left_behind += tuple(one.sequel for one in self._tickets if one.sequel is not None)
        racing = [one for one in self._tickets if one.owner is not None] if request is self._request else []
        self._request = request
        self._tickets = (*racing, ticket)
        if len(self._tickets) == 1:  # else it is a hedge, and the first copy may still give the result
            self._sent_ns = self.scene.cluster.now_ns
        self.is_writing = request.op == Op.PUT
        write = (self.scene.writes.get(request.fields[3]) or self._new_write(request)) if self.is_writing else None
        if self._write is not None and self._write is not write:
            self._write.refused = True  # an update begins again only if it has written nothing
            self._left_behind = ()
        self._write = write
        if write is not None and request.repeat:
            write.retried = True

    def ended(self, outcome: str) -> None:
        """See `LibraryCall`."""
        if outcome == "ok":
            self._tickets += self._left_behind
        if outcome != "uncertain":  # the client can doubt a retry that a node has acknowledged
            self._note_response()
        if self._write is not None:
            self._write.refused = outcome != "uncertain"
            self._write.given_up = self.scene.cluster.now_ns

    def _new_write(self, request: Request) -> TrialWrite:
        _, value, context, id = request.fields
        options: dict[str, Any] = request.options or {}
        self._count += 1
        write = self.scene.writes[id] = TrialWrite(
            self.begin.client + (str(self._count) if self._count > 1 else ""),
            self._sent_ns,
            overwrite="overwrite" in options,
            delete=value is None,
            saw=None if context is None else self._shown,
            ttl_ns=options.get("ttl", 0) * MS,
            touch="touch" in options,
            update=self.begin.kind == "update" and not self.begin.rankless,
            region=self.region,
            value=value if isinstance(value, bytes) else None,
            lag_ns=self.begin.away_ms * MS,
            has_wrong_time=self.begin.behind,
            caller=self.begin.caller,
        )
        self.scene.history.writes.append(write)
        return write

    def _note_response(self) -> None:
        responses = (ticket.response for ticket in self._tickets if isinstance(ticket.response, (GetResult, PutResult)))
        response, now_ns = next(responses, None), self.scene.cluster.now_ns
        if isinstance(response, PutResult) and self._write is not None:
            self._write.acked, self._write.strict = now_ns, not response.receipt.fallbacks
            self._shown, self._write = {self._write: 0}, None
        elif isinstance(response, GetResult):
            self._shown, writes = {}, self.scene.writes
            for version in response.versions:
                write = writes.get(version.write_id) or writes.get(version.value) or TrialWrite(repr(version.value), 0)
                left_ms = to_ms(version.end) - EPOCH_MS - now_ns // MS if version.end else 0
                self._shown[write] = round(left_ms / 1000 / DAY_S)
            strict = self.begin.r >= QUORUM and not response.receipt.fallbacks
            read = Read(
                f"the get of {self.begin.client}", self._sent_ns, now_ns, self._shown, strict, region=self.region
            )
            if self.has_lww:
                read.shown = {}
                self.scene.history.last_reads.append(LastRead(read, response.value))
            else:
                self.scene.history.reads.append(read)


class AtomicCall(LibraryCall):
    """A call on an atomic key. Each client has a power of four as its number, so a sum shows who has added to it."""

    def steps(self, call: Call) -> Steps:
        """See `LibraryCall`."""
        key, number = self.scene.key, 1 << 2 * self.number
        value = b"%d" % number
        match self.begin.kind:
            case "atomic-get":
                yield from self._noted("get", atomic_calls.read(call, key))
            case "atomic-put":
                yield from self._noted("set", atomic_calls.put(call, key, value), value)
            case "atomic-swap":
                found = yield from self._noted("get", atomic_calls.read(call, key, for_update=not self.begin.rankless))
                yield from self._noted(
                    "set", atomic_calls.put(call, key, value, if_version=found.version), value, found.value
                )
            case "atomic-lock":
                yield from self._noted("set", atomic_calls.put(call, key, value, if_version=0), value, None)
            case "atomic-delete":
                yield from self._noted("delete", atomic_calls.delete(call, key))
            case "atomic-add":
                yield from self._noted("add", atomic_calls.increment(call, key, number, ttl=None), value)

    def _noted(self, kind: str, steps: Steps, value: bytes | None = None, *expected: bytes | None) -> Steps:
        """Take the steps of one operation, and enter it into the history unless it is refused."""
        cluster, operations = self.scene.cluster, self.scene.history.atomic
        operations.append(operation := Operation(kind, cluster.now_ns, value, expected, client=self.begin.caller))
        self.is_writing = kind != "get"
        try:
            result = yield from steps
        except WriteUncertainError:
            operation.given_up_ns = cluster.now_ns
            raise
        except DynafastError as error:
            if getattr(error, "code", None) != "conflict":
                operations.remove(operation)
                raise
            operation.ended_ns, operation.outcome = cluster.now_ns, "conflict"
            return None
        operation.ended_ns, operation.outcome = cluster.now_ns, "ok"
        if kind == "get":
            operation.value = result.value
        elif kind != "set":
            operation.result = result
        return result


class RedisCall:
    """A command or a pipeline at the Redis port. It has no timestamp or write id, and a reply has no receipt."""

    def __init__(self, scene: Scene, begin: Begin) -> None:
        self._scene, self._begin = scene, begin
        self._began_ns = scene.cluster.now_ns
        self._verbs = [begin.kind.removeprefix("redis-"), *begin.then]
        self._writes: dict[int, TrialWrite] = {}  # by their place in the pipeline
        self._replies: list[bytes] = []
        pipeline = b"".join(encoded(self._command(place)) for place in range(len(self._verbs)))
        scene.connect_redis(begin, self._receive).send(pipeline)

    def _name(self, place: int) -> str:
        return self._begin.client + (str(place + 1) if place else "")

    def _command(self, place: int) -> list[bytes]:
        """Return the words of a command, and enter it into the history if it writes."""
        scene, verb = self._scene, self._verbs[place]
        words = [verb.upper().encode(), scene.key]
        if verb != "get":
            write = TrialWrite(self._name(place), self._began_ns, overwrite=True, delete=verb == "del")
            write.region = scene.setup.region_of(self._begin.via)
            write.follows = tuple(self._writes.values())
            write.caller = self._begin.caller
            self._writes[place] = write
            scene.history.writes.append(write)
            if verb == "set":
                write.value = write.name.encode()
                scene.writes[write.value] = write
                words.append(write.value)
        return words

    def _receive(self, data: bytes) -> None:
        for reply in REPLY.findall(data):
            self._note(len(self._replies), reply)
            self._replies.append(reply)
        if len(self._replies) == len(self._verbs):
            has_failed = any(reply.startswith(b"-") for reply in self._replies)
            kind = "redis-pipeline" if self._begin.then else self._begin.kind
            self._scene.end(self._begin, kind, "uncertain" if has_failed else "ok")

    def _note(self, place: int, reply: bytes) -> None:
        scene, cluster = self._scene, self._scene.cluster
        strict = not (scene.setup.fallback and cluster.is_disturbed)
        if write := self._writes.get(place):
            write.retried = cluster.is_disturbed  # a node that has lost a peer may have retried for the client
            if reply in (b"+OK\r\n", b":1\r\n"):  # a DEL that counts 0 may or may not have written
                write.acked, write.strict = cluster.now_ns, strict
            elif reply.startswith(UNKNOWN):
                write.given_up = cluster.now_ns
        if reply.startswith((b"$", b":0")):
            read = Read(f"the {self._verbs[place].upper()} {self._name(place)}", self._began_ns, cluster.now_ns, {})
            read.strict = strict
            read.region = scene.setup.region_of(self._begin.via)
            read.follows = tuple(write for at, write in self._writes.items() if at < place)
            read.precedes = tuple(write for at, write in self._writes.items() if at > place)
            value = None if reply.startswith((b"$-1", b":0")) else reply.split()[-1]
            scene.history.last_reads.append(LastRead(read, value))


class AtomicRedisCall:
    """A Redis command on an atomic key. Its number is as for an `AtomicCall`."""

    def __init__(self, scene: Scene, begin: Begin) -> None:
        self._scene, self._begin = scene, begin
        self._command = AtomicCommand(
            scene.history.atomic,
            begin.kind.removeprefix("redis-"),
            scene.key,
            1 << 2 * number_of(begin.client),
            Operation("", scene.cluster.now_ns, client=begin.caller, sender=scene.node_of(begin)),
        )
        scene.connect_redis(begin, self._receive).send(encoded([b"SELECT", b"1"]) + encoded(self._command.words))
        self._replies: list[bytes] = []

    def _receive(self, data: bytes) -> None:
        self._replies += REPLY.findall(data)
        if len(self._replies) == 2:
            outcome = self._command.end(self._replies[1], self._scene.cluster.now_ns)
            self._scene.end(self._begin, self._begin.kind, outcome)
