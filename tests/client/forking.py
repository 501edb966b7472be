"""Programs that use a client across a fork which runs none of Python's hooks, as under uWSGI.

Run one as ``python -m tests.client.forking NAME ADDRESS``. It is a process of its own, because Python cannot survive
such a fork while other threads wait for the GIL, as those of a test do. On the node, each of `KEYS` is its own value.
"""

import asyncio
import ctypes
import os
import socket
import stat
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from dynafast import AsyncClient, Client
from dynafast._ext.client.process import current_process

KEYS = [b"key %d" % number for number in range(30)]

fork = ctypes.PyDLL(None).fork


def start_child(work: Callable[[], object]) -> int:
    if pid := fork():
        return pid
    status = 1
    try:
        work()
        status = 0
    except BaseException:  # noqa: BLE001 - the child must not continue its parent's program
        traceback.print_exc()
    finally:
        os._exit(status)


def join(*children: int) -> None:
    assert [os.waitpid(pid, 0)[1] for pid in children] == [0] * len(children), "a child has failed"


def connections() -> dict[int, int]:
    """Return the local port of each TCP connection of this process, by its file descriptor."""
    ports = {}
    for number in range(3, 64):
        with suppress(OSError):
            if stat.S_ISSOCK(os.fstat(number).st_mode):
                with socket.socket(fileno=os.dup(number)) as sock:
                    if sock.family == socket.AF_INET:
                        ports[number] = sock.getsockname()[1]
    return ports


def read_all(client: Client) -> None:
    assert [client.get(key).value for key in KEYS] == KEYS


def on_own_connection(work: Callable[[], object]) -> Callable[[], None]:
    """Return a function that does *work*, and then checks that it has none of the present connections."""
    inherited = set(connections().values())
    assert inherited

    def checked() -> None:
        work()
        assert connections()
        assert inherited.isdisjoint(connections().values())

    return checked


def children_and_grandchildren(client: Client) -> None:
    def child() -> None:
        read_all(client)
        grandchild = start_child(on_own_connection(lambda: read_all(client)))
        read_all(client)
        join(grandchild)

    children = [start_child(on_own_connection(child)) for _ in range(3)]
    read_all(client)
    join(*children)


def threads_that_begin_together(client: Client) -> None:
    def child() -> None:
        sys.setswitchinterval(1e-6)
        together = threading.Barrier(4)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: (together.wait(), read_all(client)), range(4)))

    join(start_child(on_own_connection(child)))


def child_that_only_closes(client: Client) -> None:
    join(start_child(client.close))


def lock_held_at_the_fork(client: Client) -> None:
    client._sockets._locked(lambda: join(start_child(on_own_connection(lambda: read_all(client)))))


def fork_in_the_function_of_an_update(client: Client) -> None:
    forked = []

    def function(old: bytes | None) -> bytes:
        if not forked:
            forked.append(fork())
        return (old or b"") + b"!"

    inherited = set(connections().values())
    client.update(b"counted", function)
    if not forked[0]:
        os._exit(not inherited.isdisjoint(connections().values()))
    join(*forked)
    assert client.get(b"counted").values == [b"!!"]


def daemon_that_reuses_the_descriptors(client: Client) -> None:
    def child() -> None:
        numbers, (ours, other) = list(connections()), socket.socketpair()
        for number in numbers:
            os.dup2(ours.fileno(), number)
        read_all(client)
        for number in numbers:
            os.write(number, b"x")
            assert other.recv(1, socket.MSG_DONTWAIT) == b"x"

    join(start_child(child))


def numbers_of_processes(_client: Client) -> None:
    def higher_than(inherited: int, depth: int) -> None:
        assert current_process() == current_process() > inherited
        if depth:
            own = current_process()
            join(start_child(lambda: higher_than(own, depth - 1)))
            assert current_process() == own

    higher_than(0, 2)


def inherited_event_loop(address: str, loop: asyncio.AbstractEventLoop) -> None:
    async def read() -> None:
        assert [(await client.get(key)).value for key in KEYS] == KEYS

    def run(coroutine: object) -> None:
        loop.run_until_complete(coroutine)

    client = AsyncClient(address)
    run(client.__aenter__())
    run(read())
    before = connections()
    join(start_child(on_own_connection(lambda: run(read()))))
    join(start_child(lambda: run(client.__aexit__(None, None, None))))
    # The parent's response arrives while only a child runs the loop.
    reading = loop.create_task(client.get(KEYS[0]))
    for _ in range(2):  # the call begins, and is sent
        loop.call_soon(loop.stop)
        loop.run_forever()
    join(start_child(lambda: run(reading)))
    assert loop.run_until_complete(reading).value == KEYS[0]
    run(read())
    assert connections() == before, "the parent has lost its connection"


def main(name: str, address: str) -> None:
    if name == "inherited_event_loop":
        inherited_event_loop(address, asyncio.new_event_loop())
        return
    with Client(address) as client:
        read_all(client)
        before = connections()
        globals()[name](client)
        read_all(client)
        assert connections() == before, "the parent has lost its connection"


if __name__ == "__main__":
    main(*sys.argv[1:])
