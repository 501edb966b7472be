"""Counters on real nodes: through partitions and crashes, and through each operation of the manual."""

import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

import dynafast
from dynafast import DynafastError, RefusedError, UnavailableError, WriteUncertainError
from dynafast._ext.clock import from_ms
from dynafast.cli.main import main
from dynafast.core.cluster import identity
from dynafast.protocol.access import Level
from dynafast.storage.rocks import RocksStore
from dynafast.testing import Cluster
from tests.cluster.counters import SOON, add_in_new_lane, fold_completely, names, quick
from tests.cluster.load import eventually

YEAR_MS = 365 * 86_400_000
FEED = ["--feed", "1h"]


class Adders:
    """Threads that add to a counter, and sometimes read and so fold it. Each client has three."""

    def __init__(self, clients):
        self.outcomes = [Counter() for _ in range(3 * len(clients))]
        self._over = threading.Event()
        self._threads = [
            threading.Thread(target=self._work, args=(quick(clients[number // 3], "views"), outcomes))
            for number, outcomes in enumerate(self.outcomes)
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        for thread in self._threads:
            thread.join()

    def _work(self, counter, outcomes):
        while not self._over.wait(0.01):
            try:
                counter.add(timeout=2)
                outcomes["acknowledged"] += 1
            except DynafastError as error:
                outcomes["uncertain" if isinstance(error, WriteUncertainError) else "refused"] += 1
            if outcomes.total() % 20 == 0:
                try:
                    counter.value(timeout=1)
                except DynafastError:
                    outcomes["unread"] += 1

    def total(self, outcome):
        return sum(outcomes[outcome] for outcomes in self.outcomes)

    def more(self):
        """Wait until every thread has had further increments acknowledged."""
        goals = [outcomes["acknowledged"] + 40 for outcomes in self.outcomes]
        eventually(
            lambda: all(one["acknowledged"] >= goal for one, goal in zip(self.outcomes, goals, strict=True)),
            "both sides count",
            within_s=60,
        )


def test_five_nodes_that_split_die_and_heal_count_each_increment_once():
    with Cluster(5, partitions=8, network_faults=True) as cluster, ExitStack() as stack:
        nodes = cluster.nodes
        clients = [stack.enter_context(cluster.client(side=node)) for node in (nodes[0], nodes[4])]
        with Adders(clients) as adders:
            for fault in (
                lambda: cluster.split(nodes[:2], wait=False),
                nodes[2].kill,
                lambda: cluster.split(nodes[3:], wait=False),
                nodes[2].start,
                nodes[1].kill,
                lambda: cluster.heal(wait=False),
                nodes[1].start,
            ):
                adders.more()
                fault()
            adders.more()
        cluster.wait_until_clean()
        client, acknowledged = stack.enter_context(cluster.client()), adders.total("acknowledged")
        counter = quick(client, "views", SOON._replace(ripe_count=1))
        eventually(lambda: counter.value() and names(client, "views") == [b"base"], "the counter is folded")
        assert acknowledged <= counter.value() <= acknowledged + adders.total("uncertain")


def test_the_guide_s_limiter_allows_its_limit_on_each_side():
    def is_allowed(client):
        return client.counter("login/ada", window=3650 * 86_400).add_and_get() <= 5

    with Cluster(3, partitions=8, network_faults=True) as cluster:
        cluster.split(cluster.nodes[0])
        with (
            cluster.client(side=cluster.nodes[0], degrade=True) as small,
            cluster.client(side=cluster.nodes[1:]) as big,
        ):
            assert [sum(is_allowed(client) for _ in range(8)) for client in (small, big)] == [5, 5]
            with pytest.raises(UnavailableError):
                small.counter("login/ada").add(degrade=False)
            with pytest.raises(UnavailableError, match="A reset needs"):
                small.counter("login/ada").reset()
            cluster.heal()
            cluster.wait_until_clean()
            assert (big.counter("login/ada", window=3650 * 86_400).value(), big.counter("login/ada").value()) == (16, 0)


def test_the_guide_s_limiter_keeps_its_limit_for_concurrent_clients_while_a_node_dies():
    limit = 150
    with Cluster(3, partitions=8) as cluster, ExitStack() as stack:
        clients = [stack.enter_context(cluster.client(timeout=30)) for _ in range(3)]
        first = clients[0].ring("login/ada")["preference"][0]

        def is_allowed(number):
            if number == limit // 2:
                next(node for node in cluster.nodes if node.name == first).kill()
            return clients[number % 3].counter("login/ada", window=3650 * 86_400).add_and_get() <= limit

        with ThreadPoolExecutor(12) as pool:
            allowed = sum(pool.map(is_allowed, range(2 * limit)))
        # Only the calls that are in flight when the limit is reached can be rejected needlessly.
        assert limit - 12 <= allowed <= limit
        assert clients[0].counter("login/ada", window=3650 * 86_400).value() == 2 * limit


def test_a_read_token_reads_without_folding():
    with Cluster(1, partitions=8, keys=True) as cluster:
        reading, writing = (cluster.authority.token("app", level, prefix="a/") for level in (Level.READ, Level.WRITE))
        with cluster.client(token=reading) as reader, cluster.client(token=writing) as writer:
            for _ in range(3):
                add_in_new_lane(writer, "a/views", 1)
            ended = time.time() + 2
            eventually(lambda: quick(reader, "a/views").value() == 3 and time.time() > ended, "the lanes end")
            assert len(names(reader, "a/views")) == 3
            for change in (reader.counter("a/views").add, reader.counter("a/views").reset, writer.counter("b").add):
                with pytest.raises(dynafast.AccessDeniedError):
                    change()
            fold_completely(writer, "a/views", 3)


# ---- the operations of the manual


@pytest.fixture(scope="module")
def pair():
    with Cluster(1, partitions=8, options=FEED) as one, Cluster(1, partitions=8, options=FEED) as two:
        yield one, two


@pytest.fixture
def clients(pair):
    """Clients of two empty clusters."""
    with pair[0].client() as one, pair[1].client() as two:
        yield one, two
        for client in (one, two):
            client.sorted_map("views").delete_range()


@pytest.fixture
def command(capfd):
    def run(cluster, *words, expected=0):
        status = main([*map(str, words), "--at", cluster.addresses[0]])
        said = " ".join("".join(capfd.readouterr()).split())
        assert status == expected, said
        return said

    return run


def count_to_111(client):
    """Leave a base, a zero and an open lane."""
    add_in_new_lane(client, "views", 5)
    client.counter("views").reset(to=10)
    add_in_new_lane(client, "views", 100)
    fold_completely(client, "views", 110)
    client.counter("views").add()


@contextmanager
def stopped(node):
    node.stop()
    yield node.folder / "data"
    node.start()


def put_time_ahead(node):
    with stopped(node) as data:
        store = RocksStore(data)
        identity.save_clock(store, from_ms(int(1000 * time.time()) + YEAR_MS), 0)
        store.close(clean=False)


@pytest.mark.parametrize("option", ["--overwrite", "--exact"])
def test_a_restore_takes_a_counter_back_as_a_whole(pair, clients, command, tmp_path, option):
    (client, _), cluster = clients, pair[0]
    count_to_111(client)
    command(cluster, "backup", tmp_path)
    add_in_new_lane(client, "views", 1000)
    client.counter("views").add(10_000, timeout=30)
    client.counter("views").reset(to=-3)
    client.counter("other").add()
    command(cluster, "restore", tmp_path, option)
    client.counter("views").add(2)
    assert client.counter("views").value() == 113
    assert client.counter("other").value() == (option == "--overwrite")
    client.sorted_map("other").delete_range()


@pytest.mark.parametrize("file", ["all.dyn", "all.jsonl"])
def test_an_import_moves_a_counter_and_never_mixes_two(pair, clients, command, tmp_path, file):
    count_to_111(clients[0])
    command(pair[0], "export", tmp_path / file)
    options = ["--as-new"]  # earlier tests have left tombstones
    for _ in range(2):
        assert "counter" not in command(pair[1], "import", tmp_path / file, *options)
    clients[1].counter("views").add(2)
    assert clients[1].counter("views").value() == 113
    add_in_new_lane(clients[0], "views", 1000)
    clients[0].put(f"beside {file}", "v")
    command(pair[0], "export", later := tmp_path / f"later-{file}")
    for options in [], ["--as-new"]:
        said = command(pair[1], "import", later, *options, expected=4)
        assert clients[1].counter("views").value() == 113
        assert "views is 113, and 1111 in the file" in said
    assert clients[1].get(f"beside {file}").value == b"v"
    command(pair[1], "import", later, "--accept", "existing")
    assert clients[1].counter("views").value() == 113


def test_an_import_finishes_a_counter_that_it_has_begun(pair, clients, command, tmp_path):
    for _ in range(3):
        add_in_new_lane(clients[0], "begun", 10)
    command(pair[0], "export", whole := tmp_path / "all.jsonl", "--prefix", "begun")
    (part := tmp_path / "part.jsonl").write_text(whole.read_text().splitlines()[0])
    command(pair[1], "import", part, "--accept", "incomplete")
    command(pair[1], "import", whole)
    assert clients[1].counter("begun").value() == 30
    for client in clients:
        client.sorted_map("begun").delete_range()


def test_counters_survive_a_clock_that_was_a_year_ahead(pair, clients, command, tmp_path):
    """Their cluster is reset, and another one with the right time imports and restores them."""
    with Cluster(1, partitions=8) as ahead, Cluster(1, partitions=8) as restored, ahead.client() as client:
        put_time_ahead(ahead.nodes[0])
        count_to_111(client)
        command(ahead, "export", tmp_path / "all.dyn")
        command(ahead, "backup", tmp_path / "backups")
        with stopped(ahead.nodes[0]) as data:
            assert main(["reset-clock", "--data", str(data)]) == 0
        command(pair[1], "import", tmp_path / "all.dyn", "--as-new")
        command(restored, "restore", tmp_path / "backups")
        with restored.client() as other:
            for each in (client, clients[1], other):
                assert each.counter("views").value() == 111
                add_in_new_lane(each, "views", 1000)
                assert each.counter("views").value() == 1111
            for each in (client, clients[1], other):
                lanes = len(names(each, "views"))
                counter = quick(each, "views", SOON._replace(ripe_count=1))
                eventually(lambda: counter.value() == 1111 and len(names(each, "views")) < lanes, "a lane is folded")  # noqa: B023
                assert counter.value() == 1111


def test_a_reset_by_an_earlier_release_makes_reads_fail():
    with Cluster(1, partitions=8) as cluster:
        put_time_ahead(cluster.nodes[0])
        with cluster.client() as client:
            count_to_111(client)
        with stopped(cluster.nodes[0]) as data:
            store, now_ms = RocksStore(data), int(1000 * time.time())
            identity.save_clock(store, from_ms(now_ms), now_ms)
            store.close(clean=False)
        with cluster.client() as client, pytest.raises(RefusedError, match="still in the future"):
            client.counter("views").value()


def test_a_promoted_standby_continues_the_count_and_fails_back(command):
    with (
        Cluster(1, partitions=8, options=FEED) as one,
        Cluster(1, partitions=8, options=FEED) as two,
        one.client() as first,
        two.client() as second,
    ):
        count_to_111(first)
        for source, target, client, expected in ((one, two, second, 111), (two, one, first, 1111)):
            command(source, "mirror", "--to", target.addresses[0], "--once")
            command(source, "demote", "--yes", "--standby-of", target.addresses[0])
            command(source, "mirror", "--to", target.addresses[0], "--once")
            with pytest.raises(RefusedError, match="standby"):
                client.counter("views").add()
            assert client.counter("views").value() == expected
            command(target, "promote")
            add_in_new_lane(client, "views", 1000)
            assert client.counter("views").value() == expected + 1000
        fold_completely(first, "views", 2111)


def test_the_commands(pair, clients, command, capfd):
    cluster, window = pair[0], ("--window", 3650 * 86_400)
    assert command(cluster, "counter", "value", "views") == "0"
    for words in ([], ["-5"], ["7", "--w", "1"], ["100", *window]):
        assert command(cluster, "counter", "add", "views", *words) == ""
    assert command(cluster, "counter", "value", "views", "--json") == '{"value": 3}'
    assert command(cluster, "counter", "value", "views", *window) == "100"
    assert command(cluster, "counter", "value", "views", "--previous", *window) == "0"
    command(cluster, "counter", "reset", "views", "--to", "-2")
    for words, status, cause in [
        (["add", "views", "1.5"], 2, "not a valid integer"),
        (["add", "--views"], 2, "No such option"),
        (["add", "views", "--window", "0"], 4, "window must be"),
        (["value", "views", "--previous"], 2, "add --window"),
    ]:
        assert main(["counter", *words, "--at", cluster.addresses[0]]) == status
        assert cause in capfd.readouterr().err
    assert clients[0].counter("views").value() == -2
