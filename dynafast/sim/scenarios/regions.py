"""Scenarios of clusters with regions. The histories of their keys are strict in the east."""

from functools import partial
from typing import Any

from dynafast._ext.keys import item_key
from dynafast._ext.sim.wires import End
from dynafast.client.calls import Call
from dynafast.client.counters.layout import Series
from dynafast.core.health.monitor import HealthMonitor
from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.sim.checks.counters import CounterHistory
from dynafast.sim.checks.tolerance import ToleranceWatch
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.network import Network
from dynafast.sim.machines.traffic import ops_in
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.workloads.counters import LARGE_PAGES, Counting, summarise
from dynafast.sim.workloads.programs import Begin, Program

DISTANCE_MS = 40
EAST, WEST, SOUTH = range(3)
HOUR_MS = 3_600_000

two_regions = shaped(nodes=7, regions=2, distance_ms=DISTANCE_MS)  # the east has a host to spare
three_regions = shaped(nodes=9, regions=3, distance_ms=DISTANCE_MS)


def _in(cluster: ScenarioCluster, region: int) -> list[Host]:
    """Return the machines of a region, the replicas of `KEY` first."""
    return [host for host in cluster.holders(KEY) + cluster.others(KEY) if host.region == region]


def _row(cluster: ScenarioCluster, host: Host, region: int) -> dict[str, Any]:
    return dict(cluster.ok(host, Op.STATUS, None)["regions"][region])


def _part(cluster: ScenarioCluster, hosts: list[Host]) -> None:
    """Separate a region from the others at once. What it sends or is sent until the nodes notice is lost."""
    cluster.part(hosts)
    cluster.world.after(NOTICED_S * SECOND, _reset_blocked, cluster.sim.network)


def _reset_blocked(network: Network) -> None:
    for end in [end for pair in network.blocked for end in network.between(*pair)]:
        network.reset(end)


def _join(cluster: ScenarioCluster, zone: str, count: int) -> list[Host]:
    hosts = [cluster.sim.make_host(zone=zone) for _ in range(count)]
    for host in hosts:
        enter(cluster.sim, host, None, change=host)
    cluster.until(lambda: all(host in cluster.hosts for host in hosts), "the new nodes are let in")
    return hosts


def _expect_local_calls(cluster: ScenarioCluster, region: int) -> None:
    """Make each kind of call on keys of many partitions. None may take as long as bytes need to another region."""
    program = Program(cluster.sim, f"shop{region}-{cluster.world.now}", region=region)
    for number in range(8):
        key = b"%s-%d" % (program.name.encode(), number)
        calls: dict[str, Begin] = {
            "overwrite": partial(Call.put, key=key, value=b"1", overwrite=True),
            "get": partial(Call.get, key=key),
            "update": partial(Call.update, key=key, function=lambda _old: b"2"),
            "touch": partial(Call.touch, key=key, ttl=3600),
            "delete": partial(Call.delete, key=key),
            "put of an item": partial(Call.put, key=item_key(key, b"tea"), value=b"3"),
            "scan": partial(Call.keys, prefix=key, cursor=None, r=None, timeout=None),
        }
        for name, begin in calls.items():
            began_ns = cluster.world.now
            program.call(begin)
            cluster.expect(cluster.world.now - began_ns < DISTANCE_MS * MS, f"a {name} waits for no other region")
    program.stop()


@three_regions
def each_region_serves_by_itself(cluster: ScenarioCluster) -> None:
    """No call on an ordinary key waits for another region, before and after two regions have lost each other."""
    cluster.wait(3)
    for region in (EAST, WEST, SOUTH):
        _expect_local_calls(cluster, region)
    cluster.cut_off(_in(cluster, EAST), _in(cluster, WEST))
    _expect_local_calls(cluster, EAST)
    stepped_down = [host.name for host in cluster.hosts if host.node.runner.component(HealthMonitor).stepped_down]
    cluster.expect(not stepped_down, f"no node steps down for a link between regions, unlike {stepped_down}")


@two_regions
def replica_that_reaches_only_the_other_region(cluster: ScenarioCluster) -> None:
    """The west's seats do not count for a request in the east. With ``r=4``, they are not enough either."""
    one, two, three, spare = _in(cluster, EAST)
    cluster.cut_off([one, two, spare])
    cluster.put(one, KEY, b"ada")
    for options in ({}, {"r": 4}):
        outcome = told(cluster.ask(three, Op.GET, KEY, options))
        cluster.expect(outcome == "unavailable", f"a get with {options} that would miss a local write fails")
    expect_outcome(cluster, b"ada")


@two_regions
def write_for_a_second_region(cluster: ScenarioCluster) -> None:
    """With ``w=4``, a write is in the west once it is acknowledged. No fallback in the east can take that place."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.put(east[0], KEY, b"ada", w=4)
    cluster.expect(any(cluster.stores(host, KEY) for host in west), "the west has the write")
    cluster.cut_off(west)
    response = cluster.ask(east[0], Op.PUT, b"other", b"bob", None, bytes(16), {"w": 4})
    cluster.expect(told(response) == "unavailable" and "across regions" in response[3], f"it is refused: {response}")


@two_regions
def region_is_cut_off(cluster: ScenarioCluster) -> None:
    """The coordinator keeps hints for the other region, and uses no fallback. The lag lasts until they have arrived."""
    (one, _, _, spare), west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.wait(10)
    cluster.expect(_row(cluster, one, WEST)["lag_seconds"] < 2, "a healthy region lags by little")
    cluster.cut_off(west)
    cluster.put(one, KEY, b"ada")
    cluster.wait(3)
    cluster.expect(len(one.node.cluster.replica.hints.pending) == len(west), "each remote replica has a hint")
    cluster.expect(not cluster.stores(spare, KEY), "no fallback stands in for a remote replica")
    for host, is_ready in ((one, False), (west[0], True)):
        row = _row(cluster, host, WEST)
        cluster.expect(row["lag_seconds"] >= 9 and row["ready"] is is_ready, f"{host.name} shows the cut: {row}")
    _expect_lag_until_repair(cluster, west)


@two_regions
def write_for_a_cut_off_region_gets_no_hint(cluster: ScenarioCluster) -> None:
    """The store refuses a hint, as it does at the limit. The lag lasts until anti-entropy has brought it."""
    one, west = _in(cluster, EAST)[0], _in(cluster, WEST)
    cluster.wait(10)
    _part(cluster, west)
    cluster.put(one, KEY, b"ada")
    cluster.fill_disks(one)
    cluster.wait(NOTICED_S + 1)
    cluster.fill_disks()
    cluster.expect(not one.node.cluster.replica.hints.pending, "there is no hint")
    _expect_lag_until_repair(cluster, west)


def _expect_lag_until_repair(cluster: ScenarioCluster, west: list[Host]) -> None:
    cluster.fill_disks(*west)
    cluster.unite()
    cluster.wait(8)
    cluster.expect(not any(cluster.stores(host, KEY) for host in west), "the write is still on its way")
    cluster.expect(_row(cluster, west[0], WEST)["lag_seconds"] >= 8, "the lag covers the missing write")
    cluster.fill_disks()
    cluster.until(lambda: _row(cluster, west[0], WEST)["lag_seconds"] < 2, "the lag ends")
    cluster.expect(all(cluster.stores(host, KEY) for host in west), "the west has the write by then")


@two_regions
def logout_overtakes_a_remote_login(cluster: ScenarioCluster) -> None:
    """A delete finds nothing in a healthy cluster, since the value is still on its way from the west."""
    program = Program(cluster.sim, "shop", region=EAST)
    program.call(partial(Call.get, key=KEY))
    cluster.wait(3)
    cluster.ask(_in(cluster, WEST)[0], Op.PUT, KEY, b"ada", None, bytes(16), {"overwrite": True})
    cluster.wait(0.005)
    cluster.expect(program.call(partial(Call.delete, key=KEY)) is None, "the delete finds nothing")
    cluster.rest()
    cluster.expect(not program.call(partial(Call.get, key=KEY)).found, "the value stays deleted")
    program.stop()


@two_regions
def logout_at_the_start_of_a_cut(cluster: ScenarioCluster) -> None:
    """Before any node is in doubt, the east deletes a session that the west extends. The cut outlasts the old TTL."""
    east, west = _in(cluster, EAST)[0], _in(cluster, WEST)
    cluster.put(east, KEY, b"ada", overwrite=True, ttl=8000, w=6)
    cluster.wait(3)
    _part(cluster, west)
    cluster.delete(east, KEY)
    cluster.touch(west[0], KEY, HOUR_MS)
    cluster.wait(100)
    expect_outcome(cluster)


@shaped(nodes=1, regions=2, distance_ms=DISTANCE_MS)
def region_is_filled_later(cluster: ScenarioCluster) -> None:
    """The east keeps the west's seats until that has nodes. Those serve nothing before they have their seats."""
    east = [cluster.hosts[0], *_join(cluster, "east", 2)]
    cluster.rest()
    keys = cluster.fill(20)
    cluster.expect(told(cluster.change(east[0], b"lock", "set", b"ada")) == "ok", "atomic keys work")
    first = cluster.sim.make_host(zone="west")
    first.disk.capacity = 0  # its streams pause
    enter(cluster.sim, first, None, change=first)
    cluster.until(
        lambda: first in cluster.hosts and not first.node.coordinator.starting, "the first node of the west runs"
    )
    outcome = told(cluster.ask(first, Op.PUT, b"early", b"bob", None, bytes(16), None))
    cluster.expect(outcome == "unavailable", "the east's quorum acknowledges no write of the west")
    first.disk.capacity = None
    _join(cluster, "west", 2)
    cluster.rest()
    for host in cluster.hosts:
        own = host.node.cluster
        cluster.expect(not any(seats & ~own.local_view.scope for seats in own.view.own), "each seat is in its region")
    cluster.cut_off(east)
    cluster.expect(all(cluster.get(first, key).values for key in keys), "the west has all keys")


def _expect_atomic_keys_without(cluster: ScenarioCluster, host: Host) -> None:
    cluster.take_down(host)
    for partition in range(cluster.sim.options.partitions):
        outcome = told(cluster.change(cluster.besides(host)[0], cluster.key_in(partition), "add", 1))
        cluster.expect(outcome == "ok", f"atomic keys work without {host.name}")
    cluster.start(host)
    cluster.rest()


@shaped(nodes=1, regions=2, distance_ms=DISTANCE_MS)
def first_host_of_a_region(cluster: ScenarioCluster) -> None:
    """It takes two of the west's three seats. So it serves by itself, and atomic keys survive any one host."""
    east = [cluster.hosts[0], *_join(cluster, "east", 2)]
    cluster.rest()
    cluster.put(east[0], KEY, b"ada")
    ToleranceWatch(cluster.sim).watch()
    [first] = _join(cluster, "west", 1)
    cluster.rest()
    for host in (first, east[0]):
        _expect_atomic_keys_without(cluster, host)
    cluster.put(first, b"thrice", b"bob", w=3, dw=3)
    cluster.expect(cluster.get(first, b"thrice", r=3).values == (b"bob",), "a quorum of three includes the kept seat")
    cluster.ok(first, Op.SCAN, {"r": 3})
    cluster.ok(first, Op.RANGE, KEY, {"r": 3})
    cluster.cut_off([first])
    _expect_local_calls(cluster, WEST)
    page: dict[str, Any] = {"states": [], "cursor": None}
    while not page["states"]:
        page = cluster.ok(first, Op.LOCAL_PAGE, KEY, page["cursor"], None, False, None)
        cluster.expect(page["states"] or page["cursor"], "the west can back up its keys")


@shaped(nodes=1, regions=3, distance_ms=DISTANCE_MS)
def regions_open_in_reverse(cluster: ScenarioCluster) -> None:
    """The west keeps the south's seats while the east is filled. They stay there while its last host streams."""
    founder = cluster.hosts[0]
    west = _join(cluster, "west", 3)
    cluster.rest()
    cluster.leave(founder, at=west[0])
    cluster.until(lambda: founder not in cluster.hosts, "the east is closed")
    cluster.fill(20)
    cluster.rest()
    ToleranceWatch(cluster.sim).watch()
    for _ in range(3):
        host = cluster.sim.make_host(zone="east")
        host.disk.capacity = 0  # its streams pause
        enter(cluster.sim, host, None, change=host)
        cluster.wait(4)
        host.disk.capacity = None
        cluster.rest()


@shaped(nodes=6, regions=2, distance_ms=DISTANCE_MS)
def region_is_closed(cluster: ScenarioCluster) -> None:
    """The west's hosts leave one at a time, each with writes that the east lacks. The east must keep three hosts."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    keys = []
    for host in west:
        cluster.fill_disks(*east)
        cluster.put(host, key := b"from " + host.name.encode(), b"ada")
        keys.append(key)
        cluster.wait(1)
        cluster.fill_disks()
        host.may_leave = True
        cluster.expect(told(cluster.ask(host, Op.LEAVE, host.name)) == "ok", f"{host.name} may leave the west")
        cluster.until(lambda host=host: host not in cluster.hosts, "it has left")
        cluster.wait(1)
        refusal = told(cluster.ask(east[0], Op.LEAVE, east[0].name))
        cluster.expect(refusal == "too-few-hosts", "the only region with three hosts keeps them")
    cluster.expect(all(cluster.get(east[0], key).values for key in keys), "the east has all writes of the west")
    _expect_atomic_keys_without(cluster, east[0])


@shaped(nodes=3, regions=3, replicas=1, r=1, w=1, distance_ms=DISTANCE_MS)
def last_host_of_a_region_leaves_with_hints(cluster: ScenarioCluster) -> None:
    """Its hint is for a node that is down, and no other node of its region can keep it."""
    [east], [west], [south] = (_in(cluster, region) for region in (EAST, WEST, SOUTH))
    cluster.take_down(south)
    cluster.put(west, KEY, b"ada")
    cluster.leave(west, at=east)
    cluster.until(lambda: west not in cluster.hosts, "the last host of the west has left", 30 * SECOND)
    expect_outcome(cluster, b"ada")


@shaped(nodes=4, regions=2, replicas=2, distance_ms=DISTANCE_MS)
def new_host_streams_from_its_region(cluster: ScenarioCluster) -> None:
    """A host joins the east, and another replaces one there. The west sends them no records."""
    cluster.fill(60)
    cluster.rest()
    west = {host.name for host in _in(cluster, WEST)}
    asked: set[str] = set()

    def watch(end: End, data: bytes) -> None:
        if isinstance(end.owner, Process) and Op.STREAM in ops_in(data):
            asked.add(end.far.owner.place)

    cluster.sim.network.watch_sent = watch
    [joined] = _join(cluster, "east", 1)
    cluster.rest()
    cluster.bury(joined)
    heir = cluster.sim.make_host(zone="east")
    enter(cluster.sim, heir, joined.name, change=heir)
    cluster.until(lambda: heir in cluster.hosts, "the replacement is let in")
    cluster.rest()
    cluster.sim.network.watch_sent = None
    cluster.expect(asked and asked.isdisjoint(west), f"streams stay in the east, but they came from {sorted(asked)}")


@shaped(nodes=1, regions=2, replicas=2, distance_ms=DISTANCE_MS)
def keeper_dies_while_it_gives_a_seat(cluster: ScenarioCluster) -> None:
    """A seat of the west is stuck on its way from the east. It gets a fallback, although all of the west is up."""
    keeper, partition = cluster.hosts[0], cluster.partition(KEY)
    cluster.put(keeper, KEY, b"ada")
    first, second = west = [cluster.sim.make_host(zone="west") for _ in range(2)]
    for host in west:
        host.disk.capacity = 0  # its streams pause
        enter(cluster.sim, host, None, change=host)
    cluster.until(lambda: all(host in cluster.hosts for host in west), "the new nodes are let in")
    cluster.wait(3)
    first.disk.capacity = None
    cluster.until(lambda: first.node.cluster.view.own[partition], "the first has its seat")
    second.disk.capacity = None
    cluster.as_soon_as(lambda: second.id in dict(keeper.node.cluster.given.get(partition, {}).values()), "it is given")
    cluster.sim.network.block(keeper.name, second.name)
    cluster.wait(1)
    cluster.kill(keeper)
    cluster.wait(NOTICED_S)
    cluster.expect(len(first.node.cluster.seats.owners[partition]) == 3, "one seat has no owner")
    cluster.expect(cluster.get(first, KEY).values == (b"ada",), "the west serves the key")
    cluster.sim.network.unblock(keeper.name, second.name)
    cluster.start(keeper)


@shaped(nodes=1, regions=2, replicas=2, distance_ms=DISTANCE_MS)
def keeper_without_a_local_seat_is_a_fallback(cluster: ScenarioCluster) -> None:
    """A node has given away its seat of the east, but not yet that of the west. A put needs it as a fallback."""
    _join(cluster, "east", 2)
    cluster.rest()
    keeper, other = cluster.holders(KEY)
    [heir] = cluster.others(KEY)
    own, partition = keeper.node.cluster, cluster.partition(KEY)
    cluster.leave(keeper, at=other)
    cluster.as_soon_as(lambda: own.view.own[partition].bit_count() == 1, "it has given one seat")
    own.replica.corrupt_partitions.add(partition)  # it gives no further seat
    cluster.until(lambda: heir.node.cluster.view.own[partition], "the heir has that seat")
    cluster.expect(not own.local_view.own[partition], "the keeper has only a seat of the west")
    cluster.take_down(other)
    cluster.put(heir, KEY, b"ada")
    own.replica.corrupt_partitions.discard(partition)


@shaped(nodes=1, regions=2, distance_ms=DISTANCE_MS)
def keeper_of_an_empty_region_is_lost(cluster: ScenarioCluster) -> None:
    """Three hosts have all six seats. Any two agree on an atomic key, and its state outlasts the loss of either."""
    one, two, three = cluster.hosts[0], *_join(cluster, "east", 2)
    cluster.rest()
    cluster.kill(three)
    cluster.wait(NOTICED_S)
    cluster.expect(told(cluster.change(one, b"lock", "set", b"ada")) == "ok", "two hosts change an atomic key")
    cluster.expect(told(cluster.ask(one, Op.SCAN, {"atomic": True})) == "ok", "they list atomic keys")
    cluster.expect(told(cluster.ask(one, Op.RANGE, KEY, {"atomic": True})) == "ok", "they read atomic items")
    cluster.kill(one)
    cluster.wait(NOTICED_S)
    cluster.expect(told(cluster.change(two, b"lock", "get")) == "unavailable", "one host is not enough")
    cluster.bury(one)
    cluster.start(three)
    cluster.wait(7)
    cluster.operate(two, Op.REMOVE, one.name, True)
    cluster.rest()
    cluster.expect(cluster.change(three, b"lock", "get")[2][0] == b"ada", "the change is still there")


@two_regions
def region_is_lost(cluster: ScenarioCluster) -> None:
    """The west is lost and rebuilt. That loses only the writes that had not left it, and nothing of an atomic key."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.put(west[0], KEY, b"ada", w=4)
    cluster.expect(told(cluster.change(west[0], b"lock", "set", b"ada")) == "ok", "an atomic key is written")
    cluster.part(west)
    last = cluster.ask(west[0], Op.PUT, b"last", b"bob", None, bytes(16), None)
    cluster.expect(told(last) == "ok", "the west acknowledges a last write")
    for host in west:
        cluster.sim.cut_power(host)
        cluster.bury(host)
    cluster.wait(7)
    cluster.put(east[0], b"meanwhile", b"eve")
    cluster.expect(told(cluster.change(east[0], b"lock", "get")) == "unavailable", "atomic keys lack their majority")
    for host in west:
        cluster.operate(east[0], Op.REMOVE, host.name, True)
    cluster.rest()
    cluster.expect(cluster.change(east[0], b"lock", "get")[2][0] == b"ada", "the atomic key is back")
    new = _join(cluster, "west", 3)[0]
    cluster.rest()
    cluster.cut_off(east)
    found = [cluster.get(new, key).values for key in (KEY, b"meanwhile", b"last")]
    cluster.expect(found == [(b"ada",), (b"eve",), ()], f"the new west has all that had left the old one: {found}")


@two_regions
def address_moves_to_another_region(cluster: ScenarioCluster) -> None:
    """A client's address of an eastern replica now leads to the west, which lacks the client's last write."""
    (one, *_), west = _in(cluster, EAST), _in(cluster, WEST)
    program = Program(cluster.sim, "shop", region=EAST)
    program.call(partial(Call.get, key=KEY))
    cluster.cut_off(west)
    program.call(partial(Call.put, key=KEY, value=b"ada"))
    cluster.kill(one, west[0])
    one.swap_addresses(west[0])
    cluster.start(west[0])
    for _ in range(20):
        cluster.wait(0.5)
        try:
            cluster.expect(program.call(partial(Call.get, key=KEY)).found, "the client reads its own write")
        except DynafastError as error:
            cluster.expect(not error, f"the client finds a node of its region: {error}")
    program.stop()


@two_regions
def counter_in_a_cut(cluster: ScenarioCluster) -> None:
    """The west gets a summary of a counter while it is cut off. That must hide no increment of the east."""
    history = CounterHistory(cluster.sim, Series(b"views", 0, LARGE_PAGES))
    east, west = (Counting(cluster.sim, f"counting{region}", region=region) for region in (EAST, WEST))
    cluster.wait(3)
    cluster.part(_in(cluster, WEST))
    east.finish(east.add(history, timeout_s=0.5))
    for _ in range(4):
        west.core.counters = None
        west.finish(west.add(history, timeout_s=0.5))
    cluster.wait(7)
    west.call(partial(summarise, series=history.series, options={}))
    cluster.kill(_in(cluster, EAST)[-1])  # while a member is down, no seal can correct a summary
    cluster.unite()
    cluster.wait(10)
    east.finish(east.read(history))
