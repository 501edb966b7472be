"""How a new node enters a cluster: whom it asks next when a seed refuses, and what it says when none lets it in."""

from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from dynafast._ext.codec import FrameReader, frame
from dynafast.config import load
from dynafast.core.cluster.compatibility import own_release
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.errors import ConfigError, NotReachedError, RefusedError
from dynafast.net.start import Start, begin, create_cluster
from dynafast.protocol import Op
from dynafast.protocol.address import Address
from dynafast.storage.memory import MemoryStore
from dynafast.system import kernel

FACTS = ClusterFacts(cluster=b"c" * 16, partitions=8, replicas=3, read_quorum=2, write_quorum=2)
LETS_IN = [int(Op.OK), 1, {**FACTS.to_wire(), "round": 0, "entries": []}]
HELLO = {"version": 1, "role": "node", "name": "seed", **own_release()}


def refuses(code: str, message: str = "pretended") -> list[object]:
    return [int(Op.ERROR), 1, code, message, {}]


def enter(*answers: list[object], store: MemoryStore | None = None, joins: list | None = None, **flags: str) -> Start:
    """Let a node start with seeds that answer so, in this order; *store*: what it has already.

    The JOIN requests that the seeds get are added to *joins*.
    """

    async def answer(message: list[object], stream: trio.SocketStream) -> None:
        async with stream:
            await stream.receive_some()
            if message[0] != Op.HELLO:
                await stream.send_all(frame([int(Op.HELLO), 0, HELLO]))
                requests = FrameReader().feed(bytes(await stream.receive_some()))
                if joins is not None:
                    joins.extend(request[2] for request in requests)
            await stream.send_all(frame(message))
            assert await stream.receive_some() == b"", "the node has sent more"

    async def main() -> Start:
        async with trio.open_nursery() as nursery:
            seeds = []
            for message in answers:
                handler: Callable[[trio.SocketStream], Awaitable[None]] = partial(answer, message)
                listeners = await nursery.start(partial(trio.serve_tcp, handler, 0, host="127.0.0.1"))
                seeds.append(f"127.0.0.1:{listeners[0].socket.getsockname()[1]}")
            settings = load({"data": "unused", "join": seeds, **flags}, environ={})
            if "workers" in flags:
                settings = settings.for_worker(0, name="new", host=settings.node.host or "new")
            start = await begin(settings, store or MemoryStore(), name="new", address=Address("127.0.0.1", 1))
            nursery.cancel_scope.cancel()
        return start

    try:
        return trio.run(main)
    except BaseExceptionGroup as group:
        raise group.exceptions[0] from None


@pytest.mark.parametrize("code", ["store-error", "stopping", "unavailable", "uncertain"])
def test_a_seed_that_refuses_for_a_reason_of_its_own_is_not_the_last_to_be_asked(code: str) -> None:
    assert enter(refuses(code), LETS_IN).identity.facts == FACTS


def test_a_seed_of_an_earlier_release_is_sent_no_join():
    with pytest.raises(RefusedError, match=r"node seed runs .*to 0\.6\.0 first"):
        enter([int(Op.HELLO), 0, HELLO | {"revision": None}], LETS_IN)


@pytest.mark.parametrize("flags", [{}, {"host": "new"}, {"workers": "2"}, {"workers": "2", "host": "new"}])
def test_a_seed_is_told_the_address_and_whether_the_user_has_chosen_the_host(flags):
    joins = []
    enter(LETS_IN, joins=joins, **flags)
    assert [(join["address"], join["has_host"]) for join in joins] == [("127.0.0.1:1", "host" in flags)]


def test_each_start_states_the_kernel_that_it_runs_on_unless_it_is_on_loopback(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "BOOT_ID", tmp_path / "boot_id")
    settings = load({"data": str(tmp_path), "partitions": "4"}, environ={})
    store = MemoryStore()

    def stated(how=begin, host="node.invalid"):
        return trio.run(partial(how, settings, store, name="n1", address=Address(host, 1))).own.kernel

    kernel.BOOT_ID.write_text("first boot")
    first = stated(create_cluster)
    assert len(first) == 8
    assert stated() == first
    assert stated(host="127.0.0.1") == b""
    kernel.BOOT_ID.write_text("second boot")
    assert stated() not in (first, b"")
    kernel.BOOT_ID.write_text("")
    assert stated() == b""
    kernel.BOOT_ID.unlink()
    assert stated() == b""


def test_a_refusal_that_every_seed_would_give_is_raised_at_once() -> None:
    with pytest.raises(RefusedError, match="another --name") as refused:
        enter(refuses("name-taken", "give it another --name"), LETS_IN)
    assert refused.value.code == "name-taken"


def test_who_is_let_in_by_nobody_says_what_each_seed_has_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynafast.shell.joining.PATIENCE_NS", 500_000_000)
    with pytest.raises(NotReachedError, match=r"127.0.0.1:\d+: the disk of node n1 .*; 127.0.0.1:\d+: draining"):
        enter(refuses("store-error", "the disk of node n1 refused: No space left"), refuses("stopping", "draining"))


def test_a_node_with_a_cluster_of_its_own_that_is_told_to_join_another_one_does_not_start() -> None:
    """It would serve alone, and nobody would notice that it has not joined."""
    store = MemoryStore()
    settings = load({"data": "unused"}, environ={})
    alone = trio.run(partial(begin, settings, store, name="old", address=Address("127.0.0.1", 1)))
    greeting = [int(Op.HELLO), 0, {"version": 1, "role": "node", "cluster": b"another cluster."}]
    with pytest.raises(ConfigError, match="already has a cluster"):
        enter(greeting, store=store)
    greeting[2] = {"cluster": alone.identity.facts.cluster}
    assert enter(greeting, store=store).identity == alone.identity
