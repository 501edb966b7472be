"""The workload ``dynamodb``: users send requests through gateways, which stall and die."""

from functools import partial
from unittest.mock import patch

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.items import receipts, transactions
from dynafast.dynamodb.streams import lifecycle, publisher
from dynafast.sim.dynamodb import restores, streams, workload
from dynafast.sim.dynamodb.gateways import STALL_MAX_S, Gateway, Outcome, Persistent, complete
from dynafast.sim.dynamodb.history import COLORS, ITEMS
from dynafast.sim.dynamodb.workload import Request, Workload
from dynafast.sim.dynamodb.writes import Alter, ItemWrite, Resendable
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND
from dynafast.sim.run import Phases, Simulation

USERS_COUNT = 5
EVENTS_MAX_COUNT = 40  # of a group, after which users move on
RESENDS_MAX_COUNT = 3
PATIENCE_S = (0.01, 0.3, 2.5)  # with a stalled gateway, after which an SDK resends to another one
RECEIPTS_COUNTS = (2, 2, 3, receipts.KEPT_MAX_COUNT)  # that an item keeps whole. With few, every item is a hot one
# How often a read of several items tries before it locks them. Few users seldom make it try as often as on a server.
READS_COUNTS = (1, transactions.READS_MAX_COUNT)
KINDS = {
    "write": 10,
    "transact": 8,
    "get": 3,
    "get together": 4,
    "query": 1,
    "query index": 3,
    "sweep": 0.5,
    "alter": 0.5,
}
VOLATILE_KINDS = {**KINDS, "create table": 8, "delete table": 3, "describe": 2, "list": 1, "purge": 2}


class User:
    """Sends one request at a time through a gateway of its own, and resends writes as an SDK does.

    If the gateway stalls for too long, the user moves to another one. The copy that is left behind continues later.
    """

    def __init__(self, sim: Simulation, load: Workload, name: str) -> None:
        self._stopped = False
        self._left: dict[Gateway, Outcome] = {}
        self._sim, self._load, self._name = sim, load, name
        self._random = sim.world.random(f"user/{name}")
        self._incarnations = 0
        self._gateway = self._new_gateway()
        self._task: Outcome | None = None
        self._kind, self._request = self._draw()
        self._idle_ns = sim.idle_ns  # when the last copy was sent
        self._resends = 0
        sim.world.after(0, self._send)

    @property
    def done(self) -> bool:
        """Whether the user has stopped, and so has every copy that it has left behind."""
        return self._stopped and all(task.done or not gateway.alive for gateway, task in self._left.items())

    def _new_gateway(self) -> Gateway:
        self._incarnations += 1
        name = f"{self._name}.{self._incarnations}"
        gateway: Gateway = Gateway(self._sim, name, lambda: self._ended(gateway), lambda s: self._wait(gateway, s))
        return gateway

    def _wait(self, gateway: Gateway, stall_s: float) -> None:
        if gateway is self._gateway and isinstance(self._request, Resendable) and self._task is not None:
            # Whether a table is newer than a request is a matter of clocks, which are up to two seconds apart here.
            patience_s = PATIENCE_S[-1] if self._request.group.volatile else self._random.choice(PATIENCE_S)
            if patience_s < stall_s:
                self._sim.world.after(int(patience_s * SECOND), self._time_out, self._task)

    def _time_out(self, task: Outcome) -> None:
        if task is self._task and isinstance(self._request, Resendable):
            self._request.abandon()
            self._left[self._gateway] = task
            self._gateway = self._new_gateway()
            self._continue("timeout")

    def _draw(self) -> tuple[str, Request]:
        random, load = self._random, self._load
        if not load.groups or len(load.groups[-1].events) >= EVENTS_MAX_COUNT:
            load.new_group(deleting=len(load.groups) % 3 > 0, volatile=len(load.groups) % 3 == 1)
        group, items = load.groups[-1], random.sample(ITEMS, random.randint(2, len(ITEMS)))
        actions = ["append", "append", *(["toggle", "delete", "create"] if group.deleting else [])]
        kinds = VOLATILE_KINDS if group.volatile else KINDS
        kind = random.choices(list(kinds), list(kinds.values()))[0]
        requests: dict[str, Request] = {
            "write": ItemWrite(load, group, {items[0]: random.choice([*actions, "require"])}),
            "transact": ItemWrite(
                load, group, {item: random.choice([*actions, *actions, "require"]) for item in items}
            ),
            "get": partial(workload.get, group, items[0]),
            "get together": partial(workload.get_together, group, items),
            "query": partial(workload.query, group),
            "query index": partial(workload.query_index, group, random.choice(COLORS)),
            "sweep": random.choice([janitor.sweep, janitor.rewrite]),
            "alter": random.choice([workload.add_index, workload.add_index, workload.delete_index]),
            "create table": Alter(group, create=True),
            "delete table": Alter(group, create=False),
            "describe": partial(workload.describe, group),
            "list": partial(workload.list_tables, group),
            "purge": janitor.purge,
        }
        return kind, requests[kind]

    def _send(self) -> None:
        if not self._gateway.alive:
            self._gateway = self._new_gateway()
        # No SDK resends after hours, and the guarantees cover a resend for ten minutes at most.
        if self._resends and self._idle_ns != self._sim.idle_ns:
            self._next_request()
        self._idle_ns = self._sim.idle_ns
        if self._sim.may_continue():
            operation = self._request(self._gateway.context())
            self._task = self._gateway.start(operation, partial(self._ended, self._gateway))
        else:
            self._gateway.stop()
            self._stopped = True

    def _ended(self, gateway: Gateway) -> None:
        if gateway is not self._gateway:
            gateway.stop()
        elif self._task is not None:
            error = self._task.error
            self._continue("died" if not self._task.done else "ok" if error is None else type(error).__name__)

    def _continue(self, outcome: str) -> None:
        self._task = None
        self._sim.finished(self._kind, "conflict" if self._kind == "alter" and outcome != "ok" else outcome)
        if outcome != "ok" and isinstance(self._request, Resendable) and self._resends < RESENDS_MAX_COUNT:
            self._resends += 1
        else:
            self._next_request()
        pause_ms = self._random.expovariate(1.0) * self._sim.options.habits.think_ms
        self._sim.world.after(int(pause_ms * MS) + 1, self._send)

    def _next_request(self) -> None:
        self._resends = 0
        self._kind, self._request = self._draw()


def run(sim: Simulation) -> Phases:
    """Let users and an operator work, and if the feed is on also a subscriber and publishers. Then audit the tables."""
    load = Workload(EPOCH_MS / 1000)
    subscriber = streams.Subscriber(load)
    publishers: list[Gateway] = []
    with (
        workload.few_shards(),
        patch.object(lifecycle, "ON_DEMAND_SHARDS", workload.SHARDS),
        patch.object(janitor, "SWEEP_REST", 1),  # or a sweep would rest for minutes after each stall
        patch.multiple(publisher, SAVE_S=1.0, LOOK_S=2.0, QUIET_S=0.1),  # seldom polls, and frequent checkpoints
        patch.object(receipts, "KEPT_MAX_COUNT", sim.world.random("receipts").choice(RECEIPTS_COUNTS)),
        patch.object(transactions, "READS_MAX_COUNT", sim.world.random("unlocked reads").choice(READS_COUNTS)),
        streams.strict(),
    ):
        yield
        complete(sim, "setup", workload.create_table)
        users = [User(sim, load, f"u{number}") for number in range(USERS_COUNT)]
        admins = [Persistent(sim, "operator", restores.rounds(sim, load), pause_ms=20)]
        if sim.options.feed:
            admins.append(Persistent(sim, "subscriber", streams.rounds(sim, subscriber), pause_ms=500))
            for _ in range(streams.PUBLISHERS_COUNT):
                streams.publish(sim, publishers)
        yield
        sim.end_faults()
        for gateway in publishers:
            gateway.stop()
        everybody: list[User | Persistent] = [*users, *admins]
        sim.wait(lambda: sim.unrest() if all(one.done for one in everybody) else "users are busy")
        sim.read_corrupt()
        sim.world.run(sim.world.now + int(STALL_MAX_S * SECOND))
        for number, admin in enumerate(admins):
            complete(sim, f"last round {number}", admin.finish)
        if sim.options.feed:
            complete(sim, "stream check", subscriber.finish)
            sim.outcomes["stream record"] = subscriber.count
        complete(sim, "audit", partial(load.audit, sweep=workload.clean_within_writes))
    sim.unchecked += load.unchecked
