"""Clients and processes: fork with connections open and calls under way, multiprocessing, pickling."""

import multiprocessing
import os
import pickle
import signal
import threading
import traceback
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import anyio
import pytest

from dynafast import AsyncClient, Client, ConflictError, lww
from dynafast._ext.client.core import Core
from tests.client.fake import GET, PUT, Twist
from tests.client.server import Server, wait_until
from tests.client.values import expected, fill, holding


def test_a_child_does_not_wait_for_the_updates_of_threads_that_it_does_not_have() -> None:
    core = Core("127.0.0.1:1", timeout_s=1.0, clock=lambda: 0.0, random=Random(0))
    under_way = core.take_turn(b"k", "a thread of the parent")
    core.begin_in_child()
    turn = core.take_turn(b"k", "the child")
    assert turn.settled
    core.end_turn(b"k", under_way)  # of a call whose own function has forked
    core.end_turn(b"k", turn)


class Children:
    """Forked processes; those that are left at the end of the test are killed."""

    def __init__(self) -> None:
        self._running: set[int] = set()

    def fork(self, work: Callable[[], Any]) -> int:
        """Run *work* in a child of this process, which ends with status 0 unless it raises."""
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # Python warns of a fork beside threads
            pid = os.fork()
        if pid:
            self._running.add(pid)
            return pid
        status = 1
        try:
            signal.set_wakeup_fd(-1)  # it may belong to an event loop of the parent, as in a server that forks
            work()
            status = 0
        except BaseException:  # noqa: BLE001 - the child must not go on with the tests
            traceback.print_exc()
        finally:
            os._exit(status)

    def join(self) -> None:
        """Return when all have ended; fail if one failed."""
        for pid in list(self._running):
            wait_until(lambda pid=pid: self._ended(pid), f"child {pid} ends")

    def kill(self) -> None:
        for pid in self._running:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)

    def _ended(self, pid: int) -> bool:
        ended, status = os.waitpid(pid, os.WNOHANG)
        if ended:
            self._running.discard(pid)
            assert status == 0, "a child failed; its error is above"
        return bool(ended)


@pytest.fixture
def children() -> Iterator[Children]:
    children = Children()
    yield children
    children.kill()


def read_all(client: Client, keys: list[bytes]) -> None:
    for key in keys:
        assert client.get(key).value == expected(key)


def test_parent_and_children_get_their_own_answers(children: Children) -> None:
    with Server() as server, Client(server.addresses) as client:
        server[0].rule = holding("processes/own answers")
        keys = fill(server, 50)
        read_all(client, keys[:1])
        for _ in range(4):
            children.fork(lambda: read_all(client, keys * 3))
        read_all(client, keys * 3)
        children.join()
        assert server.accepted == 5  # the parent kept its connection, and each child made one


def test_fork_amid_the_calls_of_other_threads_disturbs_nobody(children: Children) -> None:
    with Server() as server, Client(server.addresses) as client, ThreadPoolExecutor(8) as pool:
        server[0].rule = holding("processes/amid calls")
        keys = fill(server, 20)
        over = threading.Event()

        def work() -> None:
            while not over.is_set():
                read_all(client, keys)

        calls = [pool.submit(work) for _ in range(8)]
        try:
            for _ in range(20):
                children.fork(lambda: read_all(client, keys[:3]))
                # The fake node is a thread of this process, and a fork holds the GIL. So a series of forks would keep
                # the node from accepting the earlier children, for seconds on a busy machine.
                children.join()
        finally:
            over.set()
        for call in calls:
            call.result()


def test_lock_held_at_the_fork_does_not_hang_the_child(children: Children) -> None:
    with Server() as server, Client(server.addresses) as client:
        keys = fill(server, 3)
        read_all(client, keys)
        client._sockets._locked(lambda: children.fork(lambda: read_all(client, keys)))
        children.join()
        read_all(client, keys)


def test_call_that_waits_during_the_fork_gets_its_answer(children: Children) -> None:
    with Server(releasing=False) as server, Client(server.addresses) as client, ThreadPoolExecutor(1) as pool:
        keys = fill(server, 2)
        server[0].rule = lambda item: Twist.HOLD if item[0] == GET and item[2] == keys[0] else None
        call = pool.submit(client.get, keys[0])
        wait_until(lambda: len(server[0].requests(GET)) == 1, "the read is held")
        children.fork(lambda: read_all(client, keys[1:]))
        children.join()
        server.release()
        assert call.result().value == expected(keys[0])
        assert server.accepted == 2


def test_child_keeps_no_connection_of_the_parent_open(children: Children) -> None:
    """Else the nodes would not notice that the parent has gone."""
    with Server() as server, Client(server.addresses) as client:
        client.get(b"k")
        hear, tell = os.pipe()
        children.fork(lambda: os.read(hear, 1))
        client.close()
        wait_until(lambda: server.do(lambda: not server._peers), "the node sees the end of the connection")
        os.write(tell, b"x")
        children.join()
        os.close(hear)
        os.close(tell)


def test_parent_and_child_choose_different_write_ids(children: Children) -> None:
    with Server() as server, Client(server.addresses) as client:
        client.get(b"k")
        for _ in range(3):
            children.fork(lambda: client.put(b"k", b"child"))
        client.put(b"k", b"parent")
        children.join()
        assert len({item[5] for item in server[0].requests(PUT)}) == 4


def test_call_that_forks_in_its_function_goes_on_in_both_processes(children: Children) -> None:
    def work() -> None:
        forked: list[int] = []

        def function(old: bytes | None) -> bytes:
            if not forked:
                forked.append(os.fork())
            return (old or b"") + b"!"

        client.update(b"k", function)
        assert client.get(b"k")
        if forked[0]:
            assert os.waitpid(forked[0], 0)[1] == 0

    with Server() as server, Client(server.addresses) as client:
        client.put(b"k", b"1")
        children.fork(work)
        children.join()
        assert client.get(b"k").values == [b"1!!"], "each of the two counts"


_shared: Client | None = None


def _read_shared(key: bytes) -> bytes | None:
    assert _shared is not None
    return _shared.get(key).value


def test_pool_of_processes_uses_the_client_of_its_parent(monkeypatch: pytest.MonkeyPatch) -> None:
    """As `multiprocessing` and pre-forking web servers do; errors come back whole."""
    with Server() as server, Client(server.addresses) as client:
        monkeypatch.setitem(globals(), "_shared", client)
        keys = fill(server, 20)
        read_all(client, keys)
        client.put(keys[0], b"beside")
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            pool = multiprocessing.get_context("fork").Pool(2)
        with pool:
            assert pool.map(_read_shared, keys[1:]) == [expected(key) for key in keys[1:]]
            with pytest.raises(ConflictError, match="2 versions") as caught:
                pool.apply(_read_shared, (keys[0],))
        pool.join()
        assert caught.value.values == [expected(keys[0]), b"beside"]


def test_pickled_client_is_a_new_one_with_the_same_arguments() -> None:
    with Server() as server, Client(server.addresses, resolver=lww) as client:
        client.put(b"k", b"1")
        client.put(b"k", b"2")
        with pickle.loads(pickle.dumps(client)) as twin:
            assert twin.get(b"k").value == b"2"
        assert client.get(b"k").value == b"2"
        assert server.accepted == 2


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_async_client_of_another_event_loop_says_what_to_do(backend: str, children: Children) -> None:
    async def use(client: AsyncClient) -> None:
        with pytest.raises(RuntimeError, match="make a new one for each event loop"):
            await client.get(b"k")
        async with AsyncClient(server.addresses) as own, unused as prepared:
            assert (await own.get(b"k")).value == (await prepared.get(b"k")).value == b"v"

    async def main() -> None:
        async with AsyncClient(server.addresses) as client:
            await client.put(b"k", b"v")
            again = lambda: anyio.run(use, client, backend=backend)  # noqa: E731
            await anyio.to_thread.run_sync(children.fork, again)
            await anyio.to_thread.run_sync(children.join)
            await anyio.to_thread.run_sync(again)
            assert (await client.get(b"k")).value == b"v"

    with Server() as server:
        unused = AsyncClient(server.addresses)
        anyio.run(main, backend=backend)
