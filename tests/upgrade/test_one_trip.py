"""Atomic keys stay linearizable while nodes go from 0.4.0 to changes in one trip, and are killed and rolled back."""

import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from dynafast.sim.checks.atomic import Operation, linearizable
from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import eventually
from tests.upgrade import releases

USERS = 4
KEYS_AT_ONCE = 8
STEP_COUNT = 400  # operations between two changes of the cluster

# Runs a node, and creates a file once that has led a change in one trip.
WATCHED_NODE = """
import pathlib, sys, threading, time
from dynafast._ext.probes import watch
from dynafast.cli.main import main

def report(path, reached):
    while "change-takes-one-trip" not in reached:
        time.sleep(0.02)
    path.touch()

watch(reached := set())
threading.Thread(target=report, args=(pathlib.Path(sys.argv.pop(1)), reached), daemon=True).start()
sys.exit(main())
"""


class Users:
    """Increment and read a few keys at a time. Each operation goes to any node, so few find a kept promise."""

    def __init__(self, addresses: list[str]) -> None:
        self.histories: dict[str, list[Operation]] = defaultdict(list)
        self.stopped = Event()
        self._addresses = addresses
        self._done: list[Operation] = []

    def work(self, seed: int) -> None:
        rng = Random(seed)
        nodes = [
            redis.Redis.from_url(f"redis://{address}", socket_timeout=10, retry=Retry(NoBackoff(), 0))
            for address in self._addresses
        ]
        while not self.stopped.is_set():
            key = f"{len(self._done) // 100}/{rng.randrange(KEYS_AT_ONCE)}"
            self._operate(rng.choice(nodes), key, rng.choice(["add", "add", "get"]))
        for node in nodes:
            node.close()

    def _operate(self, node: redis.Redis, key: str, kind: str) -> None:
        try:
            node.ping()  # an operation with an unknown outcome is costly to check, so send none to a node that is down
        except redis.RedisError:
            return
        operation = Operation(kind, time.monotonic_ns(), b"1")
        self.histories[key].append(operation)
        try:
            if kind == "add":
                operation.result = node.incr(key)
            else:
                operation.value = node.get(key)
        except redis.RedisError:
            return
        operation.ended_ns = time.monotonic_ns()
        operation.outcome = "ok"
        self._done.append(operation)

    def more(self) -> None:
        """Wait until further operations have succeeded."""
        wanted = len(self._done) + STEP_COUNT
        eventually(lambda: len(self._done) >= wanted, "operations succeed")


def test_an_upgrade_and_a_rollback_after_crashes_keep_atomic_keys_linearizable(tmp_path: Path) -> None:
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("0.4.0")).items()]
    old_command = ("env", *variables, *COMMAND)
    cluster = Cluster(3, folder=tmp_path / "nodes", options=["--redis", "127.0.0.1:0"])
    cluster.command = old_command
    with cluster, ThreadPoolExecutor(USERS) as pool:
        for node in cluster.nodes:
            node.options += ("--redis", str(node.redis))
        users = Users([str(node.redis) for node in cluster.nodes])
        working = [pool.submit(users.work, seed) for seed in range(USERS)]
        try:
            for node in cluster.nodes:
                users.more()
                assert not list(tmp_path.glob("*.one-trip")), "a node of 0.4.0 is sent no PROPOSE"
                node.stop()
                marker = tmp_path / f"{node.name}.one-trip"
                node.command = (sys.executable, "-P", "-c", WATCHED_NODE, str(marker), "serve")
                node.start()
                cluster.wait_until_up()
            eventually(lambda: len(list(tmp_path.glob("*.one-trip"))) == len(cluster.nodes), "each node proposes")
            for node in cluster.nodes:
                users.more()
                node.kill()
                node.command = old_command
                node.start()
                cluster.wait_until_up()
            users.more()
        finally:
            users.stopped.set()
        for future in working:
            future.result()
        with cluster.client() as client:
            for key, history in users.histories.items():
                begun_ns = time.monotonic_ns()
                value = client.atomic.get(key).value
                history.append(Operation("get", begun_ns, value, ended_ns=time.monotonic_ns(), outcome="ok"))
    assert [key for key, history in users.histories.items() if not linearizable(history)] == []
