"""The blocking client over real sockets: threads that share a connection, time limits, broken connections."""

import gc
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from random import Random
from typing import Any

import pytest

from dynafast import Client, ConfigError, ConflictError, NotReachedError, RequestTimeoutError, lww
from dynafast._ext.client import driver, limiter
from dynafast.client import schedulers
from tests.client.fake import GET, PUT, Fail, Twist, always
from tests.client.server import Server, wait_until
from tests.client.values import expected, fill, holding


def test_verbs_over_a_socket() -> None:
    with Server(3) as server, Client(server.addresses[0]) as client:
        assert client.get(b"k").value is None
        assert client.delete(b"k") is None
        written = client.put(b"k", b"1")
        assert client.get(b"k", r=2).context == written.context
        assert client.put(b"k", b"2", context=written.context, w=2).live == 1
        client.put(b"k", b"3")
        with pytest.raises(ConflictError):
            _ = client.get(b"k").value
        assert client.put(b"k", b"4", overwrite=True).live == 1
        assert client.update(b"k", lambda old: (old or b"") + b"!").live == 1
        assert client.get(b"k").value == b"4!"
        assert client.status(at=server.addresses[1]) == {"asked": server.addresses[1]}
        assert client.ring()["partitions"] == 8
        assert (client.get(b"k", r=2, pr=1, timeout=2.0, sloppy=False)).found
        asked = [
            client.leave("n1"),
            client.remove("n1", accept_loss=True),
            client.weight("n1", 2),
            client.plan("leave", name="n1"),
            client.check(timeout=3.0),
        ]
        assert all("asked" in answer for answer in asked)
        deleted = client.delete(b"k")
        assert deleted is not None
        assert deleted.live == 0


def test_three_versions_of_eight_mebibytes_are_read_and_resolved() -> None:
    with Server() as server, Client(server.addresses, resolver=lww, timeout=20.0) as client:
        values = [bytes([i]) * (8 * 1024 * 1024) for i in range(3)]
        for value in values:
            client.put(b"k", value)
        found = client.get(b"k")
        assert found.values == values
        assert found.value == values[-1]


def test_many_threads_share_one_connection_and_get_their_own_answers() -> None:
    with Server() as server, Client(server.addresses) as client, ThreadPoolExecutor(16) as pool:
        server[0].rule = holding("blocking/many threads")
        keys = fill(server, 50)

        def work(number: int) -> int:
            dice = Random(number)
            for _ in range(60):
                key = dice.choice(keys)
                assert client.get(key).value == expected(key)
            return 1

        assert sum(pool.map(work, range(16))) == 16
        assert server.accepted == 1


def test_leader_with_the_first_answer_hands_the_watch_over() -> None:
    """The thread that watches the sockets returns first; those that still wait must get theirs."""
    with Server(releasing=False) as server, Client(server.addresses) as client, ThreadPoolExecutor(4) as pool:
        keys = fill(server, 4)
        client.get(keys[0])
        server[0].rule = lambda item: Twist.HOLD if item[0] == GET and item[2] != keys[0] else None
        slow = [pool.submit(client.get, key) for key in keys[1:]]
        wait_until(lambda: len(server[0].requests(GET)) == 4, "three reads are held")
        assert client.get(keys[0]).value == expected(keys[0])
        server.release()
        assert [found.result().value for found in slow] == [expected(key) for key in keys[1:]]


@pytest.mark.alone
def test_waiting_thread_times_out_while_another_one_watches() -> None:
    with Server() as server, Client(server.addresses, timeout=0.3) as client, ThreadPoolExecutor(3) as pool:
        server[0].rule = always(GET, Twist.MUTE)
        start = time.monotonic()
        calls = [pool.submit(client.get, b"%d" % i) for i in range(3)]
        for call in calls:
            with pytest.raises(RequestTimeoutError):
                call.result()
        assert 0.3 <= time.monotonic() - start < 2.0


def test_no_request_fails_when_a_node_is_killed_under_load() -> None:
    with Server(3) as server, Client(server.addresses) as client, ThreadPoolExecutor(16) as pool:
        for node in server.nodes.values():
            node.rule = holding(node.address)
        killed = threading.Event()

        def work(number: int) -> None:
            for step in range(60):
                key = b"%d/%d" % (number, step)
                client.put(key, key)
                assert client.get(key).value == key
                if step == 20:
                    killed.set()

        calls = [pool.submit(work, number) for number in range(16)]
        assert killed.wait(10.0)
        server.kill(0)
        for call in calls:
            call.result()
        assert all(len(versions) <= 2 for versions in server.store.versions.values())


def test_connection_closed_while_idle_is_noticed_before_a_put_is_risked_on_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(driver, "IDLE_S", 0.0)
    with Server() as server, Client(server.addresses) as client:
        client.put(b"k", b"1")
        server.hang_up(0)
        client.put(b"k", b"2")
        assert len(server[0].requests(PUT)) == 2
        assert server[0].requests(GET) == []


def retried_puts(server):
    return [put for put in server[0].requests(PUT) if put[-1].get("repeat")]


def test_no_thread_sends_while_another_looks_for_closed_connections(monkeypatch):
    poll, calls = schedulers._poll, []

    def poll_beside_a_put(*arguments):
        if not calls:
            calls.append(pool.submit(client.put, b"other", b"1"))
            wait(calls, timeout=0.2)
        return poll(*arguments)

    monkeypatch.setattr(driver, "IDLE_S", 0.0)
    with Server() as server, Client(server.addresses) as client, ThreadPoolExecutor(1) as pool:
        client.put(b"k", b"1")
        server.hang_up(0)
        monkeypatch.setattr(schedulers, "_poll", poll_beside_a_put)
        client.put(b"k", b"2")
        calls[0].result()
        assert len(server[0].requests(PUT)) == 3
        assert retried_puts(server) == []


def test_a_connection_that_closed_behind_an_unread_response_is_noticed_before_a_put(monkeypatch):
    monkeypatch.setattr(driver, "IDLE_S", 0.0)
    with Server(releasing=False) as server, Client(server.addresses) as client:
        client.put(b"k", b"1")
        server[0].rule = always(GET, Twist.HOLD)
        with pytest.raises(RequestTimeoutError):
            client.get(b"k", timeout=0.2)
        server.release()
        server.hang_up(0)
        client.put(b"k", b"2")
        assert retried_puts(server) == []


def test_function_of_an_update_may_use_the_client() -> None:
    with Server() as server, Client(server.addresses) as client:
        client.put(b"price", b"7")
        client.update(b"cart", lambda _: client.get(b"price").value or b"")
        assert client.get(b"cart").value == b"7"


def test_functions_of_updates_do_not_wait_for_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """All of them are called before the first one goes on, and each makes a call of its own."""
    monkeypatch.setattr(limiter, "CALLS_MAX_COUNT", 2)
    everybody = threading.Barrier(8)

    def function(_: bytes | None) -> bytes:
        everybody.wait(10.0)
        return client.get(b"price").value or b""

    with Server() as server, Client(server.addresses) as client, ThreadPoolExecutor(8) as pool:
        client.put(b"price", b"7")
        calls = [pool.submit(client.update, b"%d" % i, function) for i in range(8)]
        assert [call.result().live for call in calls] == [1] * 8


@pytest.mark.alone
def test_crowd_of_threads_is_let_in_bit_by_bit_and_loses_no_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node answers so late that the time of one call would not do for all."""
    monkeypatch.setattr(limiter, "CALLS_MAX_COUNT", 10)
    with Server(releasing=False) as server, Client(server.addresses, timeout=1.5) as client:
        client.get(b"k")
        server[0].rule = always(PUT, Twist.HOLD)
        with ThreadPoolExecutor(40) as pool:
            calls = [pool.submit(client.put, b"%d" % i, b"v") for i in range(40)]
            for end in (10, 20, 30, 40):
                wait_until(lambda end=end: len(server[0].requests(PUT)) == end, "the next ten are let in")
                time.sleep(0.5)
                server.release()
            assert [call.result().live for call in calls] == [1] * 40


def test_close_ends_the_calls_of_other_threads() -> None:
    with Server() as server, Client(server.addresses, timeout=30.0) as client, ThreadPoolExecutor(2) as pool:
        server[0].rule = always(GET, Twist.MUTE)
        calls = [pool.submit(client.get, b"%d" % i) for i in range(2)]
        wait_until(lambda: len(server[0].requests(GET)) == 2, "two reads wait")
        client.close()
        for call in calls:
            with pytest.raises(NotReachedError, match="closed"):
                call.result(timeout=5.0)
        with pytest.raises(NotReachedError, match="closed"):
            client.get(b"k")


def test_overloaded_node_is_asked_again() -> None:
    with Server() as server, Client(server.addresses) as client:
        refusals = [Fail("overloaded", {"retry_after_ms": 1})] * 3
        server[0].rule = lambda item: refusals.pop() if refusals and item[0] == PUT else None
        assert client.put(b"k", b"v").live == 1
        assert refusals == []


def test_call_that_never_waits_leaves_no_socket_behind() -> None:
    """A warning about an unclosed socket would be an error here."""
    with Server() as server:
        with Client(server.addresses) as client, pytest.raises(TypeError):
            client.put(b"k", 7)  # type: ignore[arg-type]
        with Client(server.addresses, timeout=1e-9) as client, pytest.raises(NotReachedError):
            client.get(b"k")
        gc.collect()


@pytest.mark.parametrize("host", ["::1", "127.0.0.1"])
def test_numeric_addresses_of_both_families_are_reached(host: str) -> None:
    with Server(host=host) as server, Client(server.addresses) as client:
        assert client.get(b"k").value is None


def test_names_are_resolved_and_their_addresses_tried_in_turn() -> None:
    """The name localhost may be ::1 first, where nobody listens."""
    with Server() as server:
        port = server.addresses[0].rpartition(":")[2]
        with Client(f"localhost:{port}") as client:
            assert client.get(b"k").value is None


@pytest.mark.parametrize("host", ["no-such-host.invalid", "a" * 70, "a..b"])
def test_name_that_nobody_knows_is_not_reached(host: str) -> None:
    with Client(f"{host}:7411", timeout=3.0) as client, pytest.raises(NotReachedError):
        client.get(b"k")


@pytest.mark.parametrize(
    "addresses", ["", [], "host", "host:", ":1", "host:0", "host:65536", "host:x", "::1:7411", ["a:1", "b"]]
)
def test_malformed_address_is_a_config_error(addresses: Any) -> None:
    with pytest.raises(ConfigError):
        Client(addresses)


@pytest.mark.parametrize("addresses", [7411, b"127.0.0.1:7411", ["127.0.0.1:7411", None]])
def test_an_address_that_is_no_string_is_a_type_error(addresses: Any) -> None:
    with pytest.raises(TypeError, match="addresses must be"):
        Client(addresses)


@pytest.mark.parametrize("timeout", [0, -1, 61, float("nan")])
def test_timeout_out_of_range_is_a_config_error(timeout: float) -> None:
    with pytest.raises(ConfigError, match="timeout must be in"):
        Client("h:1", timeout=timeout)


def test_nodes_are_asked_only_when_a_call_is_made() -> None:
    with Server() as server, Client(server.addresses):
        assert server.do(lambda: server.accepted) == 0


IMPORTS = """
import sys
before = set(sys.modules)
import dynafast
client = dynafast.Client("127.0.0.1:1", timeout=1.0)
try:
    client.get(b"k")
except dynafast.NotReachedError:
    pass
client.close()
print(*sorted({name.partition(".")[0] for name in set(sys.modules) - before}))
"""


def python(code: str, **environment: str) -> str:
    return subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=True,
    ).stdout


def test_blocking_client_loads_nothing_of_the_server() -> None:
    loaded = set(python(IMPORTS).split())
    assert loaded & {"trio", "anyio", "structlog", "rocksdict", "click", "rich", "asyncio", "pytest"} == set()


def test_import_loads_few_modules() -> None:
    """The time that it takes is in `python -m bench client`."""
    # Without `site`, the count does not depend on what the environment loads at each start.
    path = os.pathsep.join(sys.path)
    command = [sys.executable, "-S", "-c", "import sys, dynafast; print(len(sys.modules))"]
    assert int(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": path})) < 210
