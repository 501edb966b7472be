"""Scenarios about what the client library still serves without a quorum: ranges with fallbacks, and ``degrade``."""

from typing import Any

from dynafast._ext.keys import item_key
from dynafast.client.calls.items import Items
from dynafast.client.results import Page
from dynafast.errors import DynafastError, StoreError, UnavailableError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import NOTICED_S, Stage, shaped
from dynafast.sim.workloads.programs import Begin, Program

CART, SESSION = b"cart", b"session"
MILK, TEA, BREAD = (item_key(CART, name) for name in (b"milk", b"tea", b"bread"))


def cart_with_two_replicas_down(stage: Stage) -> None:
    """The last replica of a cart has missed an addition and a removal. The hints of the fallbacks supply both."""
    one, two, last = stage.holders(MILK)
    milk = stage.put(one, MILK, b"1", w=3)
    stage.put(one, TEA, b"1", w=3)
    stage.take_down(one, two, last)
    fallback = stage.sim.running[0]
    stage.put(fallback, MILK, None, milk)
    stage.put(fallback, BREAD, b"1")
    shop = Program(stage.sim, "shop")
    stage.expect(isinstance(_cart(shop), UnavailableError), "fallbacks alone show no cart")
    stage.start(last)
    last.disk.full = True  # so that it takes no hints
    stage.wait(NOTICED_S)
    page = _cart(shop)
    stage.expect(_names(page) == [b"bread", b"tea"] and page.sloppy, f"the cart is whole, and marked: {page}")
    stage.expect(not any(stage.stores(host, TEA) for host in stage.others(TEA)), "fallbacks get no read repair")
    for strict in (_cart(shop, sloppy=False), _cart(shop, pr=1)):
        stage.expect(isinstance(strict, UnavailableError), f"a strict range fails: {strict}")


def cart_with_one_replica_down(stage: Stage) -> None:
    """The coordinator has missed an item, and a fallback would respond before the replica that has it."""
    stale, late, dead = stage.holders(MILK)
    stage.fill_disks(stale, *stage.others(MILK))
    stage.put(late, MILK, b"1", pw=2)
    stage.take_down(dead)
    stage.part([stale], [late])
    stage.world.after(200 * MS, stage.unite)
    rows = stage.ok(stale, Op.SLOPPY_RANGE, CART, None)[0]
    stage.expect([row[0] for row in rows] == [b"milk"], "the range waits for the second replica")


def cart_whose_last_replica_cannot_read(stage: Stage) -> None:
    """Two replicas are down, and the third cannot read its disk. Two fallbacks respond, but they have no cart."""
    one, two, last = stage.holders(MILK)
    stage.put(one, MILK, b"1", w=3)
    stage.take_down(one, two)

    def fail(*_arguments: object, **_options: object) -> None:
        raise StoreError("the disk cannot be read")

    vars(last.disk)["scan"] = fail
    response = stage.ask(last, Op.SLOPPY_RANGE, CART, None)
    del vars(last.disk)["scan"]
    stage.expect(response[2] == "unavailable", f"the range fails: {response}")


def cart_while_two_replicas_fall_silent(stage: Stage) -> None:
    """A range has begun with its own replicas. It turns to fallbacks once the coordinator suspects them."""
    one, two, last = stage.holders(MILK)
    stage.put(one, MILK, b"1", w=3)
    stage.part([one, two])
    rows, _, _, primaries, fallbacks = stage.ok(last, Op.SLOPPY_RANGE, CART, {"timeout": 10_000})
    stage.expect((len(rows), primaries, fallbacks) == (1, 1, 1), "one replica and one fallback show the cart")


@shaped(nodes=3)
def last_machine_serves(stage: Stage) -> None:
    """Two of three machines vanish while the client is idle. Its calls degrade, without waiting, until they return."""
    one, two, last = stage.holders(SESSION)
    shop = Program(stage.sim, "shop", timeout_ms=5000)
    for host in stage.hosts:
        shop.core.link(host.address)
    stage.expect(not _login(shop, b"old").degraded, "a healthy cluster does not degrade")
    stage.part([last])
    _hide(stage, one, two)
    stage.wait(5)
    stage.expect(getattr(written := _login(shop, b"new"), "degraded", False), f"the put degrades: {written!r}")
    for _ in range(20):
        stage.wait(1)
        started = stage.world.now
        found, page = shop.call(lambda call: call.get(SESSION, degrade=True)), _cart(shop, degrade=True)
        stage.expect(found.value == b"new" and found.degraded and page.degraded, "reads degrade")
        stage.expect(stage.world.now - started < SECOND // 10, "no later call waits for a timeout")
    stage.heal()
    found = shop.call(lambda call: call.get(SESSION, r=3, degrade=True))
    stage.expect(found.value == b"new" and not found.degraded, "all replicas have the degraded write")


@shaped(nodes=3)
def degrade_beside_a_majority(stage: Stage) -> None:
    """The client's first choice is cut off from the other nodes, but the client reaches them. Nothing degrades."""
    shop = Program(stage.sim, "shop")
    _login(shop, b"old")
    stage.cut_off(stage.holders(SESSION)[:1])
    stage.expect(not _login(shop, b"new").degraded, "the majority takes the write")
    updated = _outcome(shop, lambda call: call.update(SESSION, lambda _: b"newer"))
    stage.expect(not isinstance(updated, DynafastError), f"an update leaves the node that is cut off: {updated!r}")


@shaped(nodes=3)
def new_client_at_a_node_that_is_cut_off(stage: Stage) -> None:
    """A client learns the ring from a node that considers all others dead. It tries them all the same."""
    stage.cut_off(stage.hosts[:1])
    written = _outcome(Program(stage.sim, "shop"), lambda call: call.put(SESSION, b"ada"))
    stage.expect(not isinstance(written, DynafastError), f"the majority takes the write: {written!r}")


@shaped(nodes=3)
def degrade_after_a_lost_response(stage: Stage) -> None:
    """The majority takes an overwrite and then a delete. The client hears of neither, and reaches the third node."""
    one, two, last = stage.holders(SESSION)
    shop = Program(stage.sim, "shop")
    stage.cut_off([last])
    for _ in range(2):  # the second get knows the ring
        shop.call(lambda call: call.get(SESSION))
    shop.core.hedging.budget = -100  # a hedge would come before the delete
    for host in (one, two):
        stage.sim.network.block(host.name, shop.place)
    login = shop.spawn(shop.calling(lambda call: call.put(SESSION, b"ada", overwrite=True, degrade=True)))
    stage.as_soon_as(lambda: stage.stores(one, SESSION) and stage.stores(two, SESSION), "the majority has the login")
    _hide(stage, one, two)
    other = Program(stage.sim, "other")
    other.place = one.name
    other.call(lambda call: call.delete(SESSION))
    stage.until(lambda: login.done, "the put ends")
    stage.heal()
    stage.expect(not other.call(lambda call: call.get(SESSION, r=3)), "the delete stands")
    stage.expect(isinstance(login.error, WriteUncertainError), "the put stays uncertain")


def _hide(stage: Stage, *hosts: Host) -> None:
    """Drop all packets between the clients and these machines."""
    for host in hosts:
        stage.sim.network.block(host.name, "clients")
        stage.sim.network.block("clients", host.name)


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
