"""The whole cluster at one moment: what every node tells of itself, collected through a client.

All who look at the same time share one collection, so that ten browsers cost a node no more than one.
"""

import heapq
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations
from operator import itemgetter
from typing import Any, NamedTuple, Self

import anyio

from dynafast import AsyncClient
from dynafast.client.top import top_of
from dynafast.errors import AccessDeniedError, DynafastError, NotReachedError, UnavailableError
from dynafast.protocol import NO_NODE
from dynafast.text.hosts import by_host
from dynafast.text.wording import availability_lines, region_text
from dynafast.web.sentences import sentences

FRESH_S = 0.5  # a collection is shown again for so long
RESPONSE_S = 1.5  # a node that has not responded by then is shown as silent
ASKED_MAX = 32  # nodes that are asked at the same time
PLACES_MAX = 12  # nodes at the head of a key's preference list that are asked what they have of it
TOP_ROWS = 5

Json = dict[str, Any]


class Place(NamedTuple):
    """Where a key belongs.

    Attributes:
        preference: the names of the nodes, in order.
        here: node name -> that field of its response to RING; a node that has not responded is missing.
    """

    partition: int
    preference: list[str]
    here: dict[str, Json | None]


@dataclass(frozen=True, slots=True)
class Ring:
    """Who serves which partition.

    Attributes:
        version: changes with the ring.
        holders: for each partition the names of the nodes that serve it, in order of preference.
    """

    version: str
    holders: list[list[str]]

    @classmethod
    def read(cls, ring: dict[str, Any]) -> Self:
        """Return the ring from an answer to RING (docs/reference/protocol.md, section 11)."""
        names = [node["name"] for node in ring["nodes"]]
        table, width = ring["table"], ring["replicas"]
        indexes = [int.from_bytes(table[i : i + 2], "big") for i in range(0, len(table), 2)]
        rows = [indexes[i : i + width] for i in range(0, len(indexes), width)]
        return cls(str(ring["version"]), [[names[index] for index in row if index != NO_NODE] for row in rows])


@dataclass(slots=True)
class State:
    """The cluster at one moment.

    Attributes:
        cluster: the settings of the cluster, as STATUS has them. Its ``region`` is that of the client.
        members: one map for each member, as STATUS has them, by one of the nodes that have responded.
        told: node name -> its own answer to STATUS; a node that did not answer is missing.
        ring: who serves which partition.
        time_s: when this was collected, in seconds of an arbitrary clock.
    """

    cluster: dict[str, Any]
    members: list[dict[str, Any]]
    told: dict[str, dict[str, Any]]
    ring: Ring
    time_s: float = field(default_factory=time.monotonic)

    def available(self) -> dict[str, dict[str, int]]:
        """Return ``available_partitions`` of STATUS for the whole cluster.

        Each count is that of the node that can serve most, since clients leave a node that is cut off. But they stay in
        their region, so only that counts.
        """
        best: dict[str, dict[str, int]] = {}
        for told in [self.told[member["name"]] for member in self.responding()]:
            for kind, counts in told["available_partitions"].items():
                best[kind] = {name: max(count, best.get(kind, counts)[name]) for name, count in counts.items()}
        return best

    def regions(self) -> list[dict[str, Any]]:
        """Return ``regions`` of STATUS. Each row is that of the node that reaches most of the region."""
        # While a region is being added, only some nodes list it.
        rows: dict[str, list[dict[str, Any]]] = {}
        for told in self.told.values():
            for row in told.get("regions", ()):
                rows.setdefault(row["name"], []).append(row)
        return [max(of_region, key=itemgetter("reached")) for of_region in rows.values()]

    def region_problem(self) -> str | None:
        """Name the regions that are down, or cut off from others; None if there are none."""
        rows = [row for row in self.regions() if row["hosts"]]
        reach = self._reach()
        names = [row["name"] for row in rows]
        found = [f"Region {name} is cut off or down" for name in names if not any(name in it for it in reach.values())]
        # This server may reach both sides of a cut, so it goes by what the regions say of each other.
        for one, other in combinations([name for name in names if name in reach], 2):
            if other not in reach[one] or one not in reach[other]:
                found.append(f"Region {other} is cut off from {one}")
        found += [region_text(row) for row in rows if row["reached"] and not row["ready"]]
        return ". ".join(found) or None

    def _reach(self) -> dict[str, set[str]]:
        """Return, for each region with a node that has responded, the regions that any of these nodes reaches."""
        reach: dict[str, set[str]] = {}
        for member in self.members:
            told = self.told.get(member["name"], {})
            if rows := told.get("regions"):
                # The members may be those of a node that has not heard of the regions yet.
                region = member.get("region") or told["cluster"]["region"]
                reach.setdefault(region, set()).update(row["name"] for row in rows if row["reached"])
        return reach

    def responding(self) -> list[dict[str, Any]]:
        """Return the members in the client's region that have responded."""
        return [
            member
            for member in self.members
            if member["name"] in self.told and member.get("region") == self.cluster.get("region")
        ]

    def is_ready(self) -> bool:
        """Whether a load balancer should send requests: the cluster can serve at least some of them."""
        return any(any(counts.values()) for counts in self.available().values()) or self.problem() is None

    def problem(self) -> str | None:
        """Say why the cluster cannot serve every read and write with its quorums; None: it can."""
        hosts = {member["host"] for member in self.responding()}
        need = min(max(self.cluster["r"], self.cluster["w"]), self.cluster["quorum_hosts"])
        if len(hosts) < need:
            return f"a quorum needs {need} hosts, but only {len(hosts)} can be reached"
        available, partitions = self.available(), len(self.ring.holders)
        if any(min(counts.values()) < partitions for counts in available.values()):
            return "; ".join(availability_lines(available, partitions))
        dark = sum(not any(name in self.told for name in row) for row in self.ring.holders)
        return f"no replica responds for {dark} partitions" if dark else None

    def shown(self, known_ring: str) -> dict[str, Any]:
        """Return what the page shows. It knows the ring of the version *known_ring* already."""
        nodes = []
        for member in self.members:
            told = self.told.get(member["name"], {})
            own: dict[str, Any] = next((row for row in told.get("members", ()) if row["name"] == member["name"]), {})
            more = {"answers": bool(told), "requests": told.get("requests"), "hints": told.get("hints", [])}
            nodes.append({**member, **own, **more, "refused": told.get("refused", {}).get("count", 0)})
        return {
            "time": self.time_s,
            "cluster": self.cluster,
            "problem": self.problem(),
            "region_problem": self.region_problem(),
            "available_partitions": self.available(),
            "regions": [{**row, "text": region_text(row)} for row in self.regions()],
            "nodes": nodes,
            "hosts": [
                {"host": host, "nodes": [node["name"] for node in on_host]} for host, on_host in by_host(nodes).items()
            ],
            "ring": self.ring.version,
            "holders": None if known_ring == self.ring.version else self.ring.holders,
            "sentences": sentences(self.members, self.told, self.cluster),
        }


class View:
    """The cluster as one client may see it. *discovered* returns the members that this process has found by itself."""

    def __init__(self, client: AsyncClient, discovered: Callable[[], list[Json]]) -> None:
        self.client = client
        self._discovered = discovered
        self._state: State | None = None
        self._failure: DynafastError | None = None
        self._collected_s = -math.inf
        self._lock = anyio.Lock()
        self._reports: dict[object, tuple[float, Json]] = {}  # what was asked -> when, and the report
        self._reports_lock = anyio.Lock()

    async def state(self) -> State:
        """Return the present state. Raises a `DynafastError` if no node responds."""
        async with self._lock:
            if time.monotonic() - self._collected_s > FRESH_S:
                try:
                    self._state = await self._collect()
                    self._failure = None
                except DynafastError as error:
                    self._failure = error
                self._collected_s = time.monotonic()
            if self._failure is not None:
                raise self._failure
            assert self._state is not None
            return self._state

    async def top(self, prefix: bytes = b"") -> Json:
        """Return the load and the slow requests of all regions, for the keys with a *prefix*.

        They are no part of `State`, so that no key can reach the metrics.
        """
        members = (await self.state()).members
        begin = partial(top_of, nodes=members, prefix=prefix, limit=TOP_ROWS, timeout=RESPONSE_S)
        return await self._fresh(prefix, partial(self.client._run, begin))

    async def limits(self) -> list[Json]:
        """Return the rows of `Client.limits`; none if the client's region does not respond."""
        listed = await self._listed_limits()
        return [] if listed is None else list(listed["limits"])

    async def most_used_limits(self) -> Json:
        """Return what the dashboard shows of the limits. Its "limits" are None if the region does not respond.

        Raises as `state` does.
        """
        await self.state()
        listed = await self._listed_limits()
        if listed is None:
            return {"limits": None}
        return {
            "limits": heapq.nlargest(TOP_ROWS, listed["limits"], key=_pressure),
            "more": max(0, len(listed["limits"]) - TOP_ROWS),
            "unreached": listed["unreached"],
            "time": self.client.cluster_time() or time.time(),
        }

    async def _listed_limits(self) -> Json | None:
        try:
            return await self._fresh("limits", partial(self.client._run, lambda call: call.limits(timeout=RESPONSE_S)))
        except DynafastError:
            return None

    async def _fresh(self, subject: object, collect: Callable[[], Awaitable[Json]]) -> Json:
        """Return a report on a *subject*. All who ask within `FRESH_S` share one."""
        async with self._reports_lock:
            since_s = time.monotonic() - FRESH_S
            self._reports = {known: report for known, report in self._reports.items() if report[0] > since_s}
            if subject not in self._reports:
                report = await collect()
                self._reports[subject] = time.monotonic(), report
            return self._reports[subject][1]

    async def place(self, key: bytes, state: State) -> Place:
        """Return where a stored key belongs, and what the nodes have of it. Raises as `_ask_all` does.

        Each region has a preference list of its own. This is that of the client's region, where its reads go.
        Raises UnavailableError if only other regions respond.
        """
        members = state.responding()
        names = {member["address"]: member["name"] for member in members}
        ask = partial(self.client.ring, key)
        asked = list(names)[:PLACES_MAX]
        try:
            found = await _ask_all(asked, ask)
        except NotReachedError as error:
            if len(members) == len(state.told):
                raise
            raise UnavailableError(
                f"region {state.cluster.get('region')} does not respond, and this dashboard reads keys only there"
            ) from error
        first = next(iter(found.values()))
        preference = first["preference"][:PLACES_MAX]
        with suppress(NotReachedError):
            found |= await _ask_all([at for at in names if names[at] in preference and at not in asked], ask)
        return Place(first["partition"], preference, {names[at]: response["here"] for at, response in found.items()})

    async def _collect(self) -> State:
        """Ask every member directly. The client by itself would ask only in its own region, which may be down."""
        discovered = self._discovered()
        known = discovered if self._state is None else self._state.members
        asked = _addresses(known)
        responses: dict[str | None, Json]
        try:
            responses = await _ask_all([*asked], self.client.status)
        except NotReachedError:
            responses = await _ask_all([None], self.client.status, seconds=2 * RESPONSE_S)
        region = self.client._core.region or (discovered[0].get("region") if discovered else None)
        first = max(responses.values(), key=lambda status: _trust(status, region))
        members = first["members"]
        with suppress(NotReachedError):
            responses |= await _ask_all([at for at in _addresses(members) if at not in asked], self.client.status)
        by_name = {status["node"]: status for status in responses.values()}
        told = {member["name"]: by_name[member["name"]] for member in members if member["name"] in by_name}
        cluster = first["cluster"] if region is None else first["cluster"] | {"region": region}
        source = next(at for at, status in responses.items() if status is first)
        return State(cluster, members, told, await self._ring(source))

    async def _ring(self, address: str | None) -> Ring:
        """Return the ring of a node that has just responded. If it has stopped since, the last ring will do."""
        try:
            ring = (await _ask_all([address], self.client.ring))[address]
        except NotReachedError:
            if self._state is None:
                raise
            return self._state.ring
        if self._state is not None and self._state.ring.version == str(ring["version"]):
            return self._state.ring
        return Ring.read(ring)


def _pressure(row: Json) -> tuple[float, float]:
    """Return how many requests a limit refuses, and the largest share of it that is used."""
    use = row["use"]
    shares = ((use[name] or 0) / row[name] for name in ("reads", "writes", "bytes", "stored") if row[name])
    return use["refused"], max(shares, default=0)


def _addresses(members: Iterable[Json]) -> list[str]:
    """Return the addresses of members, the dead ones last. Their workers could otherwise take all of `ASKED_MAX`."""
    return [member["address"] for member in sorted(members, key=lambda member: not member["alive"])]


def _trust(status: Json, region: str | None) -> tuple[bool, int]:
    """Rank the responses to STATUS. A node in the client's *region* comes first, and then one that reaches most."""
    return status["cluster"].get("region") == region, sum(member["alive"] for member in status["members"])


async def _ask_all[Address: str | None](
    addresses: list[Address], ask: Callable[..., Awaitable[Json]], seconds: float = RESPONSE_S
) -> dict[Address, Json]:
    """Call *ask* with each address as ``at``, all at once. Return the responses that come in time, by address.

    Raises:
        AccessDeniedError, NotReachedError: there is no response.
    """
    responses: dict[Address, Json] = {}
    errors: list[DynafastError] = []
    limiter = anyio.CapacityLimiter(ASKED_MAX)

    async def one(address: Address) -> None:
        async with limiter:
            try:
                responses[address] = await ask(at=address)
            except DynafastError as error:
                errors.append(error)

    with anyio.move_on_after(seconds):
        async with anyio.create_task_group() as tasks:
            for address in addresses:
                tasks.start_soon(one, address)
    if responses:
        return {address: responses[address] for address in addresses if address in responses}
    for error in errors:
        if isinstance(error, AccessDeniedError):
            raise error
    raise NotReachedError(str(errors[0]) if errors else f"no node has responded within {seconds:g} s")
