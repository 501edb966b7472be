"""The whole cluster at one moment: what every node tells of itself, collected through a client.

All who look at the same time share one collection, so that ten browsers cost a node no more than one.
"""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from itertools import combinations
from operator import itemgetter
from typing import Any, Self

import anyio

from dynafast import AsyncClient
from dynafast.client.top import read_top
from dynafast.errors import DynafastError
from dynafast.hosts import by_host
from dynafast.protocol import NO_NODE
from dynafast.web.sentences import sentences
from dynafast.wording import availability_lines, region_text

FRESH_S = 0.5  # a collection is shown again for so long
RESPONSE_S = 1.5  # a node that has not responded by then is shown as silent
ASKED_MAX = 32  # nodes that are asked at the same time
TOP_ROWS = 5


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
        cluster: the settings of the cluster, as STATUS has them.
        members: one map for each member, as STATUS has them, by the node that answered first.
        told: node name -> its own answer to STATUS; a node that did not answer is missing.
        ring: who serves which partition.
        time_s: when this was collected, in seconds of an arbitrary clock.
    """

    cluster: dict[str, Any]
    members: list[dict[str, Any]]
    told: dict[str, dict[str, Any]]
    ring: "Ring"
    time_s: float = field(default_factory=time.monotonic)

    def available(self) -> dict[str, dict[str, int]]:
        """Return ``available_partitions`` of STATUS for the whole cluster; empty if all nodes run an earlier release.

        Each count is that of the node that can serve most, since clients leave a node that is cut off. But they stay in
        their region, so only that counts.
        """
        best: dict[str, dict[str, int]] = {}
        for told in [self.told[member["name"]] for member in self._responding()]:
            for kind, counts in told.get("available_partitions", {}).items():
                best[kind] = {name: max(count, best.get(kind, counts)[name]) for name, count in counts.items()}
        return best

    def regions(self) -> list[dict[str, Any]]:
        """Return ``regions`` of STATUS. Each row is that of the node that reaches most of the region."""
        rows = zip(*[told["regions"] for told in self.told.values() if "regions" in told], strict=True)
        return [max(of_region, key=itemgetter("reached")) for of_region in rows]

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
            if rows := self.told.get(member["name"], {}).get("regions"):
                reach.setdefault(member["region"], set()).update(row["name"] for row in rows if row["reached"])
        return reach

    def _responding(self) -> list[dict[str, Any]]:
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
        hosts = {member["host"] for member in self._responding()}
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
    """The cluster as one client may see it."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self._state: State | None = None
        self._lock = anyio.Lock()
        self._top: dict[str, Any] = {}
        self._top_s = 0.0
        self._top_lock = anyio.Lock()

    async def state(self) -> State:
        """Return the present state. Raises a `DynafastError` if no node answers."""
        async with self._lock:
            if self._state is None or time.monotonic() - self._state.time_s > FRESH_S:
                self._state = await self._collect()
            return self._state

    async def top(self) -> dict[str, Any]:
        """Return the hot keys and slow requests. They are no part of `State`, so that no key can reach the metrics."""
        async with self._top_lock:
            if not self._top or time.monotonic() - self._top_s > FRESH_S:
                self._top = await self.client._run(lambda call: read_top(call, limit=TOP_ROWS, timeout=RESPONSE_S))
                self._top_s = time.monotonic()
            return self._top

    async def place(self, key: bytes) -> dict[str, Any]:
        """Return where *key* belongs, and what each node of its preference list has of it."""
        state = await self.state()
        addresses = {member["name"]: member["address"] for member in state.members if member["name"] in state.told}
        found = await self.ask_all(addresses, lambda address: self.client.ring(key, at=address))
        place = next(iter(found.values())) if found else await self.client.ring(key)
        return {
            "position": place["position"],
            "partition": place["partition"],
            "preference": place["preference"],
            "here": {name: answer.get("here") for name, answer in found.items()},
        }

    async def _collect(self) -> State:
        first = await self.client.status()
        # The workers of a few dead machines could take all of `ASKED_MAX`, so they are asked last.
        alive_first = sorted(first["members"], key=lambda member: not member["alive"])
        addresses = {member["name"]: member["address"] for member in alive_first}
        told = await self.ask_all(addresses, lambda address: self.client.status(at=address))
        ring = await self.client.ring()
        if self._state is None or self._state.ring.version != str(ring["version"]):
            return State(first["cluster"], first["members"], told, Ring.read(ring))
        return State(first["cluster"], first["members"], told, self._state.ring)

    async def ask_all(
        self, addresses: dict[str, str], ask: Callable[[str], Awaitable[dict[str, Any]]]
    ) -> dict[str, dict[str, Any]]:
        """Ask all nodes at once; return the responses that come within `RESPONSE_S`, by the names of the nodes."""
        answers: dict[str, dict[str, Any]] = {}
        limiter = anyio.CapacityLimiter(ASKED_MAX)

        async def one(name: str, address: str) -> None:
            async with limiter:
                try:
                    answers[name] = await ask(address)
                except DynafastError:
                    return  # the node is shown as silent

        with anyio.move_on_after(RESPONSE_S):
            async with anyio.create_task_group() as tasks:
                for name, address in addresses.items():
                    tasks.start_soon(one, name, address)
        return {name: answers[name] for name in addresses if name in answers}
