"""One hot key on real nodes, written in all ways, through every node and both ports."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from threading import Event

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from dynafast._ext.client.ring import RingMap
from dynafast.testing import Cluster

KEY = b"hot"
CALLS = 60


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, partitions=8, options=["--resp", "127.0.0.1:0"]) as cluster:
        yield cluster


def overwrites(stack, cluster, nodes):
    """Return functions that overwrite or delete the key, each with a client of its own."""
    calls = []
    for node in nodes:
        host, port = node.resp.split(":")
        port = stack.enter_context(redis.Redis(host, int(port), retry=Retry(NoBackoff(), 0)))
        one, two = (stack.enter_context(cluster.client(timeout=10)) for _ in range(2))
        calls += [partial(port.set, KEY, b"1"), partial(port.delete, KEY)]
        calls += [partial(one.put, KEY, b"2", overwrite=True), partial(two.delete, KEY)]
    return calls


def hammer(calls, *events):
    """Repeat all calls at the same time, before, between and after the events. Any error fails the test."""
    done, over = Counter(), Event()

    def repeat(call):
        while not over.wait(0.005):
            call()
            done[call] += 1

    with ThreadPoolExecutor(len(calls)) as pool:
        futures = [pool.submit(repeat, call) for call in calls]
        try:
            for event in (*events, over.set):
                done.clear()
                while min(done[call] for call in calls) < CALLS and not any(one.done() for one in futures):
                    time.sleep(0.01)
                event()
        finally:
            over.set()
    assert [one.exception() for one in futures if one.exception()] == []


@pytest.mark.alone
def test_no_write_fails_on_a_healthy_cluster(cluster):
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(resolver=max, timeout=30))
        others = [
            partial(client.put, KEY, b"3"),
            partial(client.update, KEY, lambda _old: b"4"),
            partial(client.touch, KEY, 60),
            lambda: client.put(KEY, b"5", context=client.get(KEY).context),
        ]
        hammer(overwrites(stack, cluster, cluster.nodes) + others)


@pytest.mark.alone
@pytest.mark.parametrize(("fault", "cure"), [("kill", "start"), ("pause", "resume")])
def test_no_overwrite_or_delete_fails_with_the_home(cluster, fault, cure):
    with ExitStack() as stack:
        address = RingMap(stack.enter_context(cluster.client()).ring()).serving(KEY)[0]
        home, *others = sorted(cluster.nodes, key=lambda node: node.address != address)
        hammer(overwrites(stack, cluster, others), getattr(home, fault), getattr(home, cure))
    cluster.wait_until_clean()
