"""Three nodes in three regions: the round trips that requests take, and progress under contention."""

from dataclasses import replace
from itertools import count
from typing import Any

import orjson
import pytest

from dynafast.dynamodb import operations
from dynafast.dynamodb.steps import Address, Operation, Read, perform
from dynafast.dynamodb.tables import catalog, renewals
from dynafast.protocol import Op
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.draw import draw
from dynafast.sim.dynamodb.gateways import Gateway
from dynafast.sim.faults.operators import OperatorRequest
from dynafast.sim.machines.network import REGIONS
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.run import Simulation
from dynafast.sim.workloads.programs import Task

NUMBERS = count(1)


class Regions:
    """A cluster whose round trips between any two regions take *trip_ms*. Clients are in the first region."""

    def __init__(self, trip_ms: int, gc_wait_ms: int = TIMEOUT_MAX_MS) -> None:
        self.world, self.trip_ms = World(1), trip_ms
        options = draw(self.world, nodes=3, ops=1, faults=())
        quick = {"latency_us": 100, "jitter_us": 50, "sync_us": 100, "cold": 0.0, "pieces": 0.0}
        habits = replace(options.habits, timeout_ms=5000)
        options = replace(options, replicas=3, r=2, w=2, keys=0, distance_ms=1, habits=habits, **quick)
        options.gc_wait_ms = gc_wait_ms  # by default, GC leaves young tombstones alone as on a server
        self.sim = Simulation(options, self.world)
        self.sim.set_up()
        region = self.sim.network.region
        self.sim.network.distance_ns = lambda one, other: trip_ms * MS // 2 * (region(one) != region(other))
        self.near = self.gateway(REGIONS[0])
        index = {"IndexName": "by_tag", "KeySchema": [{"AttributeName": "tag", "KeyType": "HASH"}]}
        for name, extra in (
            ("plain", {}),
            ("indexed", {"GlobalSecondaryIndexes": [{**index, "Projection": {"ProjectionType": "ALL"}}]}),
        ):
            attributes = [{"AttributeName": one, "AttributeType": "S"} for one in ["id", "tag"][: 1 + len(extra)]]
            keys = [{"AttributeName": "id", "KeyType": "HASH"}]
            table = {"KeySchema": keys, "AttributeDefinitions": attributes, "BillingMode": "PAY_PER_REQUEST"}
            self.trips("CreateTable", {"TableName": name, **table, **extra})

    def gateway(self, zone: str | None) -> Gateway:
        gateways = (Gateway(self.sim, f"g{number}", lambda: None) for number in NUMBERS)
        return next(gateway for gateway in gateways if gateway.core.zone == zone)

    def wait(self, seconds: float) -> None:
        self.world.run(self.world.now + int(seconds * SECOND))

    def finish(self, *tasks: Task) -> None:
        self.sim.wait(lambda: None if all(task.done for task in tasks) else "requests run", 120 * SECOND, "test")
        assert [task.error for task in tasks if task.error] == []

    def request(self, gateway: Gateway, name: str, request: dict[str, Any]) -> Operation[Any]:
        context = replace(gateway.context(), request_id=f"request {next(NUMBERS)}")
        return operations.perform(context, name, request)

    def trips(self, name: str, request: dict[str, Any], gateway: Gateway | None = None) -> int:
        gateway, began, ended = gateway or self.near, self.world.now, []
        self.finish(gateway.start(self.request(gateway, name, request), lambda: ended.append(self.world.now)))
        return round((ended[0] - began) / (self.trip_ms * MS))

    def use_tables(self, gateway: Gateway | None = None) -> None:
        self.wait(catalog.LEASE_S)
        for table in ("plain", "indexed"):
            self.trips("GetItem", {"TableName": table, "Key": key("unused")}, gateway)
        self.wait(1)

    def forget_promises(self) -> None:
        """Raise the GC epoch between two requests, which voids all promises."""
        self.wait(1)
        for host in self.sim.hosts:
            host.node.cluster.replica.raise_epoch(self.sim.hosts[0].node.coordinator.time)
        self.wait(0.1)


@pytest.fixture(params=[24, 200])
def regions(request: pytest.FixtureRequest) -> Regions:
    return Regions(request.param)


def key(name: object) -> dict[str, Any]:
    return {"id": {"S": str(name)}}


def put(table: str, name: object, tag: str = "x") -> dict[str, Any]:
    return {"TableName": table, "Item": {**key(name), "tag": {"S": tag}}}


def add(name: object) -> dict[str, Any]:
    values = {"ExpressionAttributeValues": {":one": {"N": "1"}}}
    return {"TableName": "plain", "Key": key(name), "UpdateExpression": "ADD n :one", **values}


def transaction(kind: str, *actions: dict[str, Any]) -> dict[str, Any]:
    return {"TransactItems": [{kind: action} for action in actions]}


def names(number: int) -> list[str]:
    return [f"item {next(NUMBERS)}" for _ in range(number)]


def test_round_trips_of_a_gateway_beside_a_replica(regions: Regions) -> None:
    regions.use_tables()
    for name in names(1):
        large = {"TableName": "plain", "Item": {**key(name + "large"), "data": {"S": "x" * 20_000}}}
        requests = [
            ("PutItem", put("plain", name)),
            ("GetItem", {"TableName": "plain", "Key": key(name)}),
            ("UpdateItem", add(name)),
            ("PutItem", large),
            ("PutItem", large),
            ("PutItem", put("indexed", name)),
            ("PutItem", put("indexed", name, "y")),
            ("DeleteItem", {"TableName": "indexed", "Key": key(name)}),
            ("TransactWriteItems", transaction("Put", put("plain", name), put("plain", name + "b"))),
            ("TransactWriteItems", transaction("Put", put("plain", name), put("indexed", name + "b"))),
        ]
        counts = []
        for request in requests:
            regions.forget_promises()
            counts.append(regions.trips(*request))
        assert counts == [2, 1, 2, 2, 2, 4, 3, 2, 4, 5]


def test_a_gateway_without_a_zone_adds_a_trip_to_each_step_at_a_remote_replica() -> None:
    regions = Regions(24)
    gateway = regions.gateway(None)
    regions.use_tables(gateway)
    counts = [regions.trips("PutItem", put("plain", name), gateway) for name in names(16)]
    assert set(counts[8:]) == {2, 4}  # the first ones open the connections


def test_renewals_end_when_a_table_is_unused_or_deleted() -> None:
    regions = Regions(24)
    regions.use_tables()
    assert regions.near._renewals.keys() == {"plain", "indexed"}
    regions.trips("DeleteTable", {"TableName": "indexed"}, regions.gateway(None))
    regions.wait(1)
    assert regions.near._renewals.keys() == {"plain"}
    regions.wait(renewals.UNUSED_S)
    assert not regions.near._renewals


@pytest.mark.parametrize("injected", [False, True], ids=["correct", "lease counts from the response"])
def test_renewals_in_flight_do_not_keep_a_deleted_table(monkeypatch: pytest.MonkeyPatch, *, injected: bool) -> None:
    if injected:
        learn = catalog._learn
        monkeypatch.setattr(catalog, "_learn", lambda context, *given: learn(context, *given[:-1], context.monotonic()))
    regions = Regions(24)
    far, deleting = regions.gateway(REGIONS[1]), regions.near
    regions.use_tables(far)
    # These open all connections, so that no hedge finds a quicker one.
    for number in range(30):
        far.call(lambda call, number=number: call.get(b"%d" % number))
    for end in far._ends.values():
        end.far.extra_ns = 400 * MS  # its responses are older than a lease
    regions.wait(1)
    found: list[Task] = []

    def find() -> None:
        found.append(far.start(catalog.find(far.context(), "plain")))

    regions.finish(deleting.start(regions.request(deleting, "DeleteTable", {"TableName": "plain"}), find))
    regions.finish(*found)
    assert (found[0].result is not None) == injected


def test_transactions_from_three_regions_on_the_same_items_all_commit(regions: Regions) -> None:
    gateways = [regions.gateway(zone) for zone in REGIONS]
    for gateway in gateways:
        regions.trips("GetItem", {"TableName": "plain", "Key": key("unused")}, gateway)
    both = transaction("Update", add("contended"), add("contended b"))
    regions.finish(*(one.start(regions.request(one, "TransactWriteItems", both)) for one in gateways))
    for gateway in gateways:
        gateway.stop()
    read = regions.near.start(regions.request(regions.near, "GetItem", {"TableName": "plain", "Key": key("contended")}))
    regions.finish(read)
    assert orjson.loads(orjson.dumps(read.result))["Item"]["n"] == {"N": "3"}


def test_coordinators_in_three_regions_do_not_keep_preempting_each_other(regions: Regions) -> None:
    for name in names(10):
        responses: list[Any] = []
        for host in regions.sim.hosts:
            fields = [name.encode(), "add", 1, next(NUMBERS).to_bytes(16), {}]
            OperatorRequest(regions.sim, host, Op.CHANGE, fields, responses.append)
        regions.wait(16 * regions.trip_ms / 1000)
        assert [response[0] for response in responses] == [Op.OK] * 3
        assert sorted(response[2][0] for response in responses) == [1, 2, 3]


def test_collections_are_many_round_trips_apart() -> None:
    regions = Regions(200, gc_wait_ms=0)
    [host, *_], epochs = regions.sim.hosts, set()
    for number, name in enumerate(names(200)):
        for action, value in (("set", b"value"), ("delete", None)):
            fields = [name.encode(), action, value, next(NUMBERS).to_bytes(16), {}]
            OperatorRequest(regions.sim, host, Op.CHANGE, fields, lambda _response: None)
        regions.wait(0.2)
        if number >= 100:
            epochs.add(host.node.cluster.replica.epoch)
    assert 2 <= len(epochs) <= 6  # in 100 round trips


def test_a_client_with_a_short_timeout_keeps_its_connection_to_a_distant_node() -> None:
    regions = Regions(300)
    regions.sim.options = replace(regions.sim.options, habits=replace(regions.sim.options.habits, timeout_ms=1000))
    gateway = regions.gateway(REGIONS[1])
    reads = []
    for _ in range(6):
        reads.append(gateway.start(perform(Read(Address(b"key", b"item")))))
        regions.wait(1.1)
    assert [(read.error, read.result) for read in reads[3:]] == [(None, (None, 0))] * 3
    assert not gateway.core.down


def test_some_seeds_have_regions() -> None:
    """The simulator's fixed runs have these seeds."""
    distant = [seed for seed in range(1, 41) if draw(World(seed), nodes=5, ops=1, faults=None).distance_ms]
    assert 2 <= len(distant) <= 10
