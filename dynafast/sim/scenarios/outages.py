"""Scenarios about what the client library still serves without a quorum: ranges with fallbacks, and ``degrade``."""

from typing import Any

from dynafast._ext.keys import item_key
from dynafast.client.calls.items import Items
from dynafast.client.results import Page
from dynafast.errors import DynafastError, StoreError, UnavailableError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import NOTICED_S, ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Begin, Program

CART, SESSION = b"cart", b"session"
MILK, TEA, BREAD = (item_key(CART, name) for name in (b"milk", b"tea", b"bread"))


def cart_with_two_replicas_down(cluster: ScenarioCluster) -> None:
    """The last replica of a cart has missed an addition and a removal. The hints of the fallbacks supply both."""
    one, two, last = cluster.holders(MILK)
    milk = cluster.put(one, MILK, b"1", w=3)
    cluster.put(one, TEA, b"1", w=3)
    cluster.take_down(one, two, last)
    fallback = cluster.sim.running[0]
    cluster.put(fallback, MILK, None, milk)
    cluster.put(fallback, BREAD, b"1")
    shop = Program(cluster.sim, "shop")
    cluster.expect(isinstance(_cart(shop), UnavailableError), "fallbacks alone show no cart")
    cluster.start(last)
    last.disk.full = True  # so that it takes no hints
    cluster.wait(NOTICED_S)
    page = _cart(shop)
    cluster.expect(_names(page) == [b"bread", b"tea"] and page.sloppy, f"the cart is whole, and marked: {page}")
    cluster.expect(not any(cluster.stores(host, TEA) for host in cluster.others(TEA)), "fallbacks get no read repair")
    for strict in (_cart(shop, sloppy=False), _cart(shop, pr=1)):
        cluster.expect(isinstance(strict, UnavailableError), f"a strict range fails: {strict}")


def cart_with_one_replica_down(cluster: ScenarioCluster) -> None:
    """The coordinator has missed an item, and a fallback would respond before the replica that has it."""
    stale, late, dead = cluster.holders(MILK)
    cluster.fill_disks(stale, *cluster.others(MILK))
    cluster.put(late, MILK, b"1", pw=2)
    cluster.take_down(dead)
    cluster.part([stale], [late])
    cluster.world.after(200 * MS, cluster.unite)
    rows = cluster.ok(stale, Op.SLOPPY_RANGE, CART, None)[0]
    cluster.expect([row[0] for row in rows] == [b"milk"], "the range waits for the second replica")


def cart_whose_last_replica_cannot_read(cluster: ScenarioCluster) -> None:
    """Two replicas are down, and the third cannot read its disk. Two fallbacks respond, but they have no cart."""
    one, two, last = cluster.holders(MILK)
    cluster.put(one, MILK, b"1", w=3)
    cluster.take_down(one, two)

    def fail(*_arguments: object, **_options: object) -> None:
        raise StoreError("the disk cannot be read")

    vars(last.disk)["scan"] = fail
    response = cluster.ask(last, Op.SLOPPY_RANGE, CART, None)
    del vars(last.disk)["scan"]
    cluster.expect(response[2] == "unavailable", f"the range fails: {response}")


def cart_while_two_replicas_fall_silent(cluster: ScenarioCluster) -> None:
    """A range has begun with its own replicas. It turns to fallbacks once the coordinator suspects them."""
    one, two, last = cluster.holders(MILK)
    cluster.put(one, MILK, b"1", w=3)
    cluster.part([one, two])
    rows, _, _, primaries, fallbacks = cluster.ok(last, Op.SLOPPY_RANGE, CART, {"timeout": 10_000})
    cluster.expect((len(rows), primaries, fallbacks) == (1, 1, 1), "one replica and one fallback show the cart")


@shaped(nodes=4, distance_ms=0)
def two_replicas_fall_silent(cluster: ScenarioCluster) -> None:
    """Two replicas of a cart vanish under a busy client, whose connections stay open. No call fails meanwhile."""
    calls: list[Begin] = [
        lambda call: call.range_page(Items(CART, atomic=False), None),
        lambda call: call.get(CART),
        lambda call: call.put(CART, b"1", overwrite=True),
        lambda call: call.update(CART, lambda _: b"2"),
    ]
    shop, lost = Program(cluster.sim, "shop", timeout_ms=5000), cluster.holders(MILK)[:2]
    for host in cluster.hosts:
        shop.core.link(host.address)
    tasks = []
    for step in range(40):
        if step == 10:
            cluster.part(lost)
            _hide(cluster, *lost)
        tasks += [shop.spawn(shop.calling(begin)) for begin in calls]
        cluster.wait(0.1)
    cluster.until(lambda: all(task.done for task in tasks), "all calls end")
    errors = [task.error for task in tasks if task.error is not None]
    cluster.expect(not errors, f"no call fails: {errors[:1]}")


@shaped(nodes=3)
def last_machine_serves(cluster: ScenarioCluster) -> None:
    """Two of three machines vanish while the client is idle. Its calls degrade, without waiting, until they return."""
    one, two, last = cluster.holders(SESSION)
    shop = Program(cluster.sim, "shop", timeout_ms=5000)
    for host in cluster.hosts:
        shop.core.link(host.address)
    cluster.expect(not _login(shop, b"old").degraded, "a healthy cluster does not degrade")
    cluster.part([last])
    _hide(cluster, one, two)
    cluster.wait(5)
    cluster.expect(getattr(written := _login(shop, b"new"), "degraded", False), f"the put degrades: {written!r}")
    for _ in range(20):
        cluster.wait(1)
        started = cluster.world.now
        found, page = shop.call(lambda call: call.get(SESSION, degrade=True)), _cart(shop, degrade=True)
        cluster.expect(found.value == b"new" and found.degraded and page.degraded, "reads degrade")
        cluster.expect(cluster.world.now - started < SECOND // 10, "no later call waits for a timeout")
    cluster.heal()
    found = shop.call(lambda call: call.get(SESSION, r=3, degrade=True))
    cluster.expect(found.value == b"new" and not found.degraded, "all replicas have the degraded write")


@shaped(nodes=3)
def degrade_beside_a_majority(cluster: ScenarioCluster) -> None:
    """The client's first choice is cut off from the other nodes, but the client reaches them. Nothing degrades."""
    shop = Program(cluster.sim, "shop")
    _login(shop, b"old")
    cluster.cut_off(cluster.holders(SESSION)[:1])
    cluster.expect(not _login(shop, b"new").degraded, "the majority takes the write")
    updated = _outcome(shop, lambda call: call.update(SESSION, lambda _: b"newer"))
    cluster.expect(not isinstance(updated, DynafastError), f"an update leaves the node that is cut off: {updated!r}")


@shaped(nodes=3)
def new_client_at_a_node_that_is_cut_off(cluster: ScenarioCluster) -> None:
    """A client learns the ring from a node that considers all others dead. It tries them all the same."""
    cluster.cut_off(cluster.hosts[:1])
    written = _outcome(Program(cluster.sim, "shop"), lambda call: call.put(SESSION, b"ada"))
    cluster.expect(not isinstance(written, DynafastError), f"the majority takes the write: {written!r}")


@shaped(nodes=3)
def degrade_after_a_lost_response(cluster: ScenarioCluster) -> None:
    """The majority takes an overwrite and then a delete. The client hears of neither, and reaches the third node."""
    one, two, last = cluster.holders(SESSION)
    shop = Program(cluster.sim, "shop")
    cluster.cut_off([last])
    for _ in range(2):  # the second get knows the ring
        shop.call(lambda call: call.get(SESSION))
    shop.core.hedging.budget = -100  # a hedge would come before the delete
    for host in (one, two):
        cluster.sim.network.block(host.name, shop.place)
    login = shop.spawn(shop.calling(lambda call: call.put(SESSION, b"ada", overwrite=True, degrade=True)))
    cluster.as_soon_as(
        lambda: cluster.stores(one, SESSION) and cluster.stores(two, SESSION), "the majority has the login"
    )
    _hide(cluster, one, two)
    other = Program(cluster.sim, "other")
    other.place = one.name
    other.call(lambda call: call.delete(SESSION))
    cluster.until(lambda: login.done, "the put ends")
    cluster.heal()
    cluster.expect(not other.call(lambda call: call.get(SESSION, r=3)), "the delete stands")
    cluster.expect(isinstance(login.error, WriteUncertainError), "the put stays uncertain")


def _hide(cluster: ScenarioCluster, *hosts: Host) -> None:
    """Drop all packets between the clients and these machines."""
    for host in hosts:
        cluster.sim.network.block(host.name, "clients")
        cluster.sim.network.block("clients", host.name)


def _outcome(program: Program, begin: Begin) -> Any:
    """Return the result of a call, or its error."""
    try:
        return program.call(begin)
    except DynafastError as error:
        return error


def _login(program: Program, value: bytes) -> Any:
    return _outcome(program, lambda call: call.put(SESSION, value, overwrite=True, degrade=True))


def _cart(program: Program, **options: Any) -> Any:
    return _outcome(program, lambda call: call.range_page(Items(CART, atomic=False), None, **options))


def _names(page: object) -> list[bytes] | None:
    return [name for name, _ in page.items] if isinstance(page, Page) else None
