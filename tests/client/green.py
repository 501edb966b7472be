"""A program under gevent or eventlet: ``green.py LIBRARY WHEN ADDRESS...``. `test_green` runs it, and has its nodes."""

import importlib
import sys

library, when, *addresses = sys.argv[1:]
green = importlib.import_module(library)


def patch() -> None:
    threads = when != "threadless"
    if library == "gevent":
        importlib.import_module("gevent.monkey").patch_all(thread=threads)
    else:
        green.monkey_patch(thread=threads)


def join(greenlet):
    return greenlet.get() if library == "gevent" else greenlet.wait()


def write_and_read(number: int) -> None:
    for step in range(5):
        key = b"%d/%d" % (number, step)
        client.put(key, key, overwrite=True)
        assert client.get(key).value == key
        client.update(b"count", lambda old: (old or b"") + b"!")


def time_out() -> None:
    try:
        client.get(b"mute", timeout=1.5)  # which includes the first connection
    except dynafast.RequestTimeoutError:
        return
    raise AssertionError("no timeout")


def be_interrupted() -> None:
    with green.Timeout(0.05, False):
        client.get(b"mute")
        raise AssertionError("not interrupted")


if when != "late":
    patch()
dynafast = importlib.import_module("dynafast")
client = dynafast.Client(addresses, timeout=20)
if when == "late":  # as a server that loads the application before it patches its workers
    client.get(b"count")
    patch()

waiting = green.spawn(client.get, b"mute")  # must block nobody else
greenlets = [green.spawn(time_out), green.spawn(be_interrupted), *(green.spawn(write_and_read, n) for n in range(10))]
for greenlet in greenlets:
    join(greenlet)
assert client.get(b"count").value == b"!" * 50
client.put(b"large", bytes(6 << 20))
assert client.get(b"large").value == bytes(6 << 20)
assert not waiting.dead
waiting.kill()
join(green.spawn(write_and_read, 0))
client.close()
print("done")
