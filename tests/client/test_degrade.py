"""The option ``degrade``. The simulator's scenarios about outages cover partitions and lost responses."""

import pickle

import pytest

from dynafast import DynafastError, Page, Receipt, UnavailableError
from dynafast.testing import Cluster
from tests.client.fake import PUT, Fail, always
from tests.client.world import World


def reaching(count):
    def rule(item):
        if item[0] == PUT and (needed := item[-1].get("w", 2)) > count:
            return Fail("unavailable", {"needed": needed, "reachable": count})
        return None

    return rule


def test_a_write_degrades_no_further_than_the_best_node_needs():
    world = World()
    for node, count in zip(world.nodes.values(), (1, 2, 1), strict=True):
        node.rule = reaching(count)
    assert world.run(lambda call: call.put(b"k", b"v", w=3, dw=3, degrade=True)).degraded
    options = world[1].requests(PUT)[-1][-1]
    assert (options["w"], options["dw"], "degrade" in options) == (2, 2, False)


def test_an_overloaded_node_is_not_taken_for_a_dead_one():
    world = World()
    world[0].rule = reaching(1)
    world[1].rule = world[2].rule = always(PUT, Fail("overloaded"))
    with pytest.raises(DynafastError):
        world.run(lambda call: call.put(b"k", b"v", degrade=True))
    assert not world.store.written


@pytest.mark.slow
def test_the_last_of_three_machines_serves_clients_views_and_calls():
    with Cluster(3, partitions=8) as cluster, cluster.client() as strict, cluster.client(degrade=True) as client:
        assert not client.put("before", "1").degraded
        for node in cluster.nodes[1:]:
            node.kill()
        assert client.get("absent").degraded
        view = strict.typed("view/", degrade=True)
        for keys in (client, view, client.sorted_map("cart"), view.sorted_map("cart")):
            assert not keys.put_many({"a": "1", "b": "1", "c": "1"})
            assert not keys.delete_many(["c"])
            results = keys.update("a", lambda _: "2"), keys.touch("a", 600), keys.get("a"), keys.delete("b")
            assert all(result.degraded for result in results)
        cart = view.sorted_map("cart")
        assert (dict(cart.items()), cart.renew(600), cart.page().degraded) == ({"a": "2"}, 1, True)

        page = pickle.loads(pickle.dumps(strict.sorted_map("cart").page(degrade=True)))
        [(_, found)], _ = page
        assert (isinstance(page, Page), page.degraded, page.sloppy, found.receipt.degraded) == (True, True, False, True)
        assert strict.get("a", pr=2, degrade=True).receipt == Receipt(1, 1, 1, 0, 0, sloppy=False, forwarded=False)

        refused = lambda: strict.get("a"), lambda: client.get("a", degrade=False), lambda: client.atomic.get("a")
        for call in (*refused, cart.delete_range):
            with pytest.raises(UnavailableError):
                call()
