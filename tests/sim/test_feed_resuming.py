"""A client that knows the ring resumes the change feed without asking for the members first, and misses no log."""

import pytest

from dynafast.client.feed.consumer import Consumer
from dynafast.client.feed.cursor import Place
from dynafast.errors import BadCursorError, DynafastError
from dynafast.protocol import Op
from dynafast.sim.scenarios.cluster import KEY
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.workloads.programs import Program


class Reader(Program):
    """A lasting client with a cursor, which notes its requests of the feed."""

    def __init__(self, cluster):
        super().__init__(cluster.sim, "reader")
        self.requests = []
        self.cursor = self.call(Consumer(KEY, None, existing=False, timeout=None, follow=False).page).cursor
        cluster.wait(2)
        self.catch_up()
        cluster.wait(2)
        assert self.core.ring is not None

    def sending(self, request, _address):
        if request.op in (Op.FEED, Op.STATES):
            self.requests.append(request)

    def catch_up(self):
        self.requests.clear()
        consumer = Consumer(KEY, self.cursor, existing=False, timeout=None, follow=False)
        keys = set()
        while True:
            page = self.call(consumer.page)
            keys.update(change.key for change in page.changes)
            self.cursor = page.cursor
            if page.caught_up:
                return keys


def begun(**options):
    cluster = FeedCluster(**options)
    cluster.begin()
    return cluster, Reader(cluster)


@pytest.fixture
def alone():
    return begun(nodes=1, replicas=1, r=1, w=1)


def test_a_short_iteration_takes_one_poll_and_one_read(alone):
    cluster, reader = alone
    keys = cluster.fill(5, prefix=KEY)
    assert reader.catch_up() == set(keys)
    assert [request.op for request in reader.requests] == [Op.FEED, Op.STATES]


def test_the_log_of_a_member_that_neither_the_ring_nor_the_cursor_has_is_read(alone):
    cluster, reader = alone
    host = cluster.join()
    cluster.rest()
    keys = cluster.fill(20, prefix=KEY)
    assert host.id.hex() not in reader.core.ring.named
    assert reader.catch_up() == set(keys)
    assert host.id in Place.decode(reader.cursor).logs


def test_any_node_is_asked_if_the_ring_has_a_wrong_address_for_every_log(alone):
    cluster, reader = alone
    keys = cluster.fill(5, prefix=KEY)
    [host] = cluster.hosts
    reader.core.ring.named[host.id.hex()] = "nowhere:7411"
    assert reader.catch_up() == set(keys)


def test_a_node_that_is_down_holds_nothing_up():
    cluster, reader = begun()
    keys = cluster.fill(5, prefix=KEY)
    cluster.take_down(cluster.hosts[0])
    assert reader.catch_up() == set(keys)


def test_a_cluster_that_is_down_is_reported_within_the_timeout_of_the_client(alone):
    cluster, reader = alone
    cluster.kill(*cluster.hosts)
    began = reader.core.clock()
    with pytest.raises(DynafastError):
        reader.catch_up()
    assert reader.core.clock() - began < reader.core.timeout_s + 1


def test_the_cursor_of_another_cluster_is_refused(alone):
    _, reader = alone
    place = Place.decode(reader.cursor)
    place.cluster = bytes(16)
    reader.cursor = place.encode()
    with pytest.raises(BadCursorError):
        reader.catch_up()
