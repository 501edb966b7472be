"""A program that does what clients do, until its standard input ends. Then it prints a report as JSON.

The test runs it with the client of each release, so it uses only what the older one has. Its arguments are the
addresses of the nodes and those for redis clients, each list with commas, and the other arguments of `main` as JSON.
"""

import json
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import redis
from redis.sentinel import Sentinel

import dynafast

PAUSE_S = 0.05
EXPIRY_S = 30.0  # within this time after their end, no value that has expired is listed
REDIS_S = 10.0  # redis-py does not repeat by itself at another node what its node did not do because it stops
KEYS = 10  # of each kind of traffic

PROGRAM = str(os.getpid())
OWN = PROGRAM.encode() + b"/"

unknown: list[tuple[float, float, str]] = []  # updates with an unknown outcome: monotonic start and end, and the error


def count(client: dynafast.Client, turn: int) -> None:
    client.atomic.increment(b"counted")


def merge(values: list[bytes]) -> bytes:
    """Keep the highest count of each program."""
    counts: dict[str, int] = {}
    for value in values:
        for program, number in json.loads(value).items():
            counts[program] = max(number, counts.get(program, 0))
    return json.dumps(counts).encode()


def update(client: dynafast.Client, turn: int, *, key: bytes) -> None:
    """The programs of both releases may share this key, each with contexts that the other one has led to."""

    def change(old: bytes | None) -> bytes:
        counts = json.loads(old or b"{}")
        assert counts.get(PROGRAM, 0) in known, f"{PROGRAM} has written {turn}, and finds {counts}"
        return json.dumps({**counts, PROGRAM: turn + 1}).encode()

    known, began = {turn}, time.monotonic()
    try:
        client.update(key, change)
    except dynafast.WriteUncertainError as error:
        unknown.append((began, time.monotonic(), str(error)))
        known.add(turn + 1)
        client.update(key, change)


def expire(client: dynafast.Client, turn: int) -> None:
    client.put(OWN + b"brief/%d" % (turn % KEYS), b"value", overwrite=True, ttl=1)
    key = OWN + b"long/%d" % (turn % KEYS)
    client.put(key, b"%d" % turn, overwrite=True, ttl=3600)
    found = client.get(key)
    assert found.value == b"%d" % turn, f"{key!r} has {found.values}, not {turn}"
    assert found.expires is not None, f"{key!r} does not expire"


def scan(client: dynafast.Client, turn: int) -> None:
    keys = [OWN + b"scanned/%d" % number for number in range(KEYS)]
    errors = client.put_many([(key, b"%d" % turn) for key in keys], overwrite=True)
    assert not errors, f"put_many: {errors}"
    found = {key: value.value for key, value in client.items(OWN + b"scanned/")}
    assert found == dict.fromkeys(keys, b"%d" % turn), f"a scan in turn {turn} found {found}"


def shop(client: dynafast.Client, turn: int) -> None:
    cart, session = client.sorted_map(OWN + b"cart/%d" % (turn % KEYS)), OWN + b"session/%d" % turn
    client.put(session, b"ada", overwrite=True, ttl=3600)
    cart[b"milk"], cart[b"tea"] = b"1", b"%d" % turn
    del cart[b"milk"]
    assert dict(cart.items()) == {b"tea": b"%d" % turn}, f"a cart is wrong in turn {turn}"
    offers = client.sorted_map(OWN + b"offers", overwrite=bool(turn % 2))
    offers.put_many(dict.fromkeys([b"jam", b"rice", b"salt"], b"1"), overwrite=True)
    assert (offers.renew(3600), offers.clear(), offers.count()) == (3, 3, 0), f"a map is wrong in turn {turn}"
    assert client.touch(session, 7200) is not None, f"{session!r} is lost"
    client.delete(session)
    assert not client.get(session), f"{session!r} is back"


def use_redis(client: redis.Redis[bytes], turn: int) -> None:
    key = OWN + b"redis/%d" % (turn % KEYS)
    deadline = time.monotonic() + REDIS_S
    while True:
        try:
            client.set(key, turn, ex=3600)
            found = client.get(key)
            break
        except redis.RedisError:
            if time.monotonic() > deadline:
                raise
    assert found == b"%d" % turn, f"{key!r} has {found!r}, not {turn}"


def main(addresses: str, redis_addresses: str, **tls: str) -> None:
    done: dict[str, int] = {}
    failures: list[str] = []
    over = threading.Event()

    def repeat(act: Callable[..., None], client: object, **options: object) -> None:
        turn = 0
        while not over.wait(PAUSE_S):
            try:
                act(client, turn, **options)
            except (dynafast.DynafastError, redis.RedisError, AssertionError) as error:
                failures.append(f"{act.__name__}: {type(error).__name__}: {error}")
            turn += 1
        done[act.__name__] = turn

    pairs = [address.rsplit(":", 1) for address in redis_addresses.split(",")]
    connecting: dict[str, object] = {"socket_timeout": 10}
    if tls:
        connecting |= {"ssl": True, "ssl_ca_certs": tls["ca"], "password": tls["token"]}
    sentinel = Sentinel([(host, int(port)) for host, port in pairs], sentinel_kwargs=connecting)
    with dynafast.Client(addresses.split(","), timeout=10, resolver=merge, **tls) as client:
        near = sentinel.master_for("mymaster", db=1, **connecting)
        threads = [threading.Thread(target=repeat, args=(act, client)) for act in (count, expire, scan, shop)]
        threads.append(threading.Thread(target=repeat, args=(update, client), kwargs={"key": b"updated"}))
        threads.append(threading.Thread(target=repeat, args=(use_redis, near)))
        for thread in threads:
            thread.start()
        print("working", flush=True)
        sys.stdin.read()
        over.set()
        for thread in threads:
            thread.join()
        deadline = time.monotonic() + EXPIRY_S
        while left := list(client.scan(OWN + b"brief/")):
            if time.monotonic() > deadline:
                failures.append(f"these values did not expire: {left}")
                break
            time.sleep(PAUSE_S)
    source = str(Path(dynafast.__file__).parents[1])
    print(json.dumps({"source": source, "done": done, "failures": failures, "unknown": unknown}))


if __name__ == "__main__":
    main(*sys.argv[1:3], **json.loads(sys.argv[3]))
