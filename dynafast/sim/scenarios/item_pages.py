"""Scenarios in which the library deletes or touches a page of items in one request."""

from functools import partial

from dynafast.client.calls import Call
from dynafast.client.calls.items import Items
from dynafast.errors import DynafastError, WriteUncertainError
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Program

CART = Items(b"cart", atomic=False)
NAMES = (b"bread", b"milk", b"tea")


class _Shop:
    """A program that has filled the cart, and has read the contexts of its items. So its next request is the page."""

    def __init__(self, cluster: ScenarioCluster) -> None:
        self._program = Program(cluster.sim, f"shop.{cluster.world.events}", timeout_ms=5000)
        self.put(b"old", *NAMES)
        cluster.wait(2)
        self._listed = self._program.call(lambda call: call._contexts_page(CART, None)).items

    def put(self, value: bytes, *names: bytes) -> None:
        """Overwrite some items."""
        for name in names:
            self._program.call(partial(Call.put, key=CART.wire_key(name), value=value, overwrite=True))

    def clear(self, **options: object) -> list[DynafastError]:
        """Delete the items as they were read, and return the errors."""
        outcomes = self._program.call(lambda call: call._remove(CART, self._listed, options, None))
        return [outcome for outcome in outcomes if isinstance(outcome, DynafastError)]

    def items(self) -> dict[bytes, bytes]:
        """Return what all replicas have."""
        page = self._program.call(lambda call: call.range_page(CART, None, r=3))
        return {name: found.value for name, found in page.items}


def clear_beside_a_write_that_it_has_not_seen(cluster: ScenarioCluster) -> None:
    """An item is written between the read and the writes of a default `clear`. It survives."""
    shop = _Shop(cluster)
    shop.put(b"new", b"milk")
    cluster.expect(not shop.clear(), "the clear succeeds")
    cluster.expect(shop.items() == {b"milk": b"new"}, "only the unseen write is left")


def clear_that_arrives_late(cluster: ScenarioCluster) -> None:
    """The home is frozen with a page of deletes in its socket. When it thaws, the cart has been filled again."""
    home = cluster.holders(CART.head)[0]
    for options in ({}, {"overwrite": True}):
        shop = _Shop(cluster)
        home.running.pause()
        cluster.expect(not shop.clear(**options), "the clear succeeds at another node")
        shop.put(b"new", b"milk", b"salt")
        home.running.resume()
        cluster.heal()
        cluster.expect(shop.items() == {b"milk": b"new", b"salt": b"new"}, "only the later writes are left")


def clear_at_a_home_with_a_full_disk(cluster: ScenarioCluster) -> None:
    """The home refuses each item of a page. The library deletes them through another node."""
    shop = _Shop(cluster)
    cluster.fill_disks(cluster.holders(CART.head)[0])
    cluster.expect(not shop.clear(), "the clear succeeds")
    cluster.heal()
    cluster.expect(not shop.items(), "the items are deleted")


@shaped(nodes=3)
def clear_whose_retry_is_refused(cluster: ScenarioCluster) -> None:
    """The home dies before it responds to a page, and the other disks are full. The page may have taken effect."""
    home, *others = cluster.holders(CART.head)
    shop = _Shop(cluster)
    cluster.fill_disks(*others)
    home.running.pause()
    cluster.world.after(5 * MS, home.kill)
    errors = shop.clear()
    uncertain = [error for error in errors if isinstance(error, WriteUncertainError)]
    cluster.expect(len(uncertain) == len(NAMES), f"each outcome is unknown: {errors}")
