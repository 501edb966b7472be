"""The delete of an item as an overwrite, through the public maps, on a cluster in virtual time."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from dynafast import Client
from dynafast.cli import data
from dynafast.errors import BadRequestError, TooLargeError, UnavailableError
from dynafast.sim.scenarios.cluster import NOTICED_S, ScenarioCluster
from dynafast.sim.workloads.programs import Program
from tests.client.failures import failures_of


@pytest.fixture
def stage():
    stage = ScenarioCluster(nodes=3, distance_ms=0)
    stage.begin()
    return stage


@pytest.fixture
def client(stage):
    """A client with ``degrade``, whose calls run in the simulator."""
    program = Program(stage.sim, "shop")
    with Client("127.0.0.1:1", degrade=True) as unconnected:
        unconnected = unconnected._tuned(unconnected._defaults, None)
        unconnected._sockets = SimpleNamespace(run=lambda begin, **_size: program.call(begin))
        yield unconnected._tuned(unconnected._defaults, None)


def test_only_an_overwrite_removes_what_the_last_machine_has_missed(stage, client, monkeypatch):
    monkeypatch.setattr(data, "open_client", lambda *_: nullcontext(client))
    plain, last_wins = client.sorted_map("cart/ada"), client.sorted_map("cart/ada", overwrite=True)
    typed = client.typed("cart/").sorted_map("ada")
    typed_last_wins = client.typed("cart/").sorted_map("ada", overwrite=True)
    overwrites = {
        "call": lambda name: plain.delete(name, overwrite=True),
        "map": last_wins.delete,
        "typed call": lambda name: typed.delete(name, overwrite=True),
        "typed map": typed_last_wins.delete,
        "many": lambda name: typed.delete_many([name], overwrite=True),
        "many of a map": lambda name: last_wins.delete_many([name]),
        "command": lambda name: CliRunner().invoke(data.delete, ["cart/ada", "--item", name, "--overwrite"]),
    }
    of_seen_items = {
        "del": typed_last_wins.__delitem__,
        "range": lambda name: last_wins.delete_range(prefix=name, r=1),
    }
    removals = {
        "by default": plain.delete,
        "typed by default": typed.delete,
        "many by default": lambda name: plain.delete_many([name]),
        "a range by default": lambda name: plain.delete_range(prefix=name, r=1),
        "opted out": lambda name: last_wins.delete(name, overwrite=False),
        "with a context": lambda name: last_wins.delete(name, context=last_wins.get(name).context),
    }
    seen = overwrites | of_seen_items | removals
    unseen = {f"unseen {name}": delete for name, delete in overwrites.items()}
    last, *others = stage.hosts

    assert not typed_last_wins.put_many(dict.fromkeys(seen, 1), w=3)
    stage.take_down(last)
    assert not typed_last_wins.put_many(dict.fromkeys([*seen, *unseen, "refused"], 2))
    for host in others:
        host.running.pause()
    stage.start(last)
    stage.wait(NOTICED_S)
    assert dict(typed.items()) == dict.fromkeys(seen, 1)
    for name, delete in (seen | unseen).items():
        delete(name)
    with pytest.raises(UnavailableError, match="overwrite"):
        plain.delete("refused")
    assert not typed

    for host in others:
        host.running.resume()
    stage.heal()
    assert dict(typed.items(r=3)) == dict.fromkeys([*removals, "refused"], 2)


def test_the_default_of_a_map_applies_to_puts_without_a_context(client):
    cart = client.sorted_map("cart", overwrite=True)
    first = cart.put("milk", "1")
    assert cart.put("milk", "2").live == 1
    assert cart.put("milk", "3", context=first.context).live == 2
    assert cart.put("milk", "4", overwrite=False).live == 3


def test_bad_input_deletes_nothing_and_spares_the_other_items(client):
    cart, too_long = client.sorted_map("cart", overwrite=True), b"x" * 5000
    written = cart.put("milk", "1")
    with pytest.raises(BadRequestError, match="not both"):
        cart.delete("milk", context=written.context, overwrite=True)
    assert "milk" in cart
    failed = failures_of(cart.delete_many, [too_long, "milk"])
    assert {name: type(error) for name, error in failed.items()} == {too_long: TooLargeError}
    assert cart.delete("milk") is None
