"""Large values take up a bounded part of a node's memory, however many are asked for and however little is read."""

from collections.abc import Callable
from typing import Any

import cbor2
import pytest

from dynafast._ext.wire.connection import Connection
from dynafast.protocol import Op
from dynafast.storage.interface import Batch, Family
from tests.core.harness import Cluster, Member, Pipe, framed
from tests.core.redis import RedisPipe
from tests.core.stories import holders, keys_at_home, okey, run_ms
from tests.oracle import resp

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
SIZE = MIB
CONNECTION_MAX = 16 * MIB  # of values under way and of unsent output
NODE_MAX = 64 * MIB
COUNT = 30
VALUE = b"v" * SIZE


class Unread:
    """What a node has sent to a client that reads nothing until `read`: no socket takes it."""

    def __init__(self, pipe: Pipe | RedisPipe) -> None:
        self._connection: Connection = pipe.connection
        self._take: Callable[[bytes], None] = pipe.member.ends[pipe.connection]
        self._waiting: list[bytes] = []
        pipe.member.ends[pipe.connection] = self

    def __call__(self, data: bytes) -> None:
        self._waiting.append(data)
        self._connection.left(sum(map(len, self._waiting)))

    def read(self) -> None:
        waiting, self._waiting = self._waiting, []
        self._connection.left(0)
        for data in waiting:
            self._take(data)


def fill(cluster: Cluster, count: int = COUNT) -> list[bytes]:
    keys = [b"key %d" % number for number in range(count)]
    store(cluster, keys)
    return keys


def store(cluster: Cluster, keys: list[bytes]) -> None:
    client = cluster.client(0)
    for number, key in enumerate(keys):
        assert client.ask(Op.PUT, key, VALUE, None, number.to_bytes(16, "big"), None)[0] == Op.WRITTEN
    settle(cluster)


def settle(cluster: Cluster) -> None:
    """What is held by nobody any more counts no more."""
    cluster.run_until(lambda: all(member.node.coordinator.held == 0 for member in cluster.members))


def send(pipe: Pipe, messages: list[list[Any]]) -> None:
    pipe.send_raw(b"".join(framed(cbor2.dumps([int(op), *rest])) for op, *rest in messages))


def most_held(cluster: Cluster) -> int:
    """Run for a while; return the most that any node has held."""
    most = 0
    for _ in range(100):
        cluster.step()
        most = max(most, *(member.node.coordinator.held for member in cluster.members))
    return most


def read_all(pipe: Pipe | RedisPipe, end: Unread, count: int) -> list[Any]:
    """Let the client read on until it has all of its answers; return these."""
    found: list[Any] = []

    def there() -> bool:
        end.read()
        pipe.member.cluster.pump(pipe.member)
        pipe.connection.resume()
        pipe.member.cluster.pump(pipe.member)
        found.extend(pipe.answers())
        return len(found) >= count

    pipe.member.cluster.run_until(there)
    assert len(found) == count
    return found


def lose(member: Member, key: bytes) -> None:
    """Take a record away from a node."""
    batch = Batch()
    batch.delete(Family.OBJECTS, okey(key))
    member.store.write(batch)
    member.node.cluster.replica.hot.drop(okey(key))


@pytest.mark.parametrize("where", ["memory", "disk", "peers", "coordinator"])
def test_answers_that_are_not_read_take_bounded_memory_and_all_come_in_the_end(where: str) -> None:
    """Wherever the values come from; a coordinator is another node, for a client that asks one without the key."""
    cluster = Cluster(4 if where == "coordinator" else 3)
    keys = fill(cluster)
    member = cluster.members[0]
    if where == "disk":
        member.store.cold = None
    elif where == "peers":
        for key in keys:
            lose(member, key)
    elif where == "coordinator":
        keys = [key for key in keys if member not in holders(cluster, key)] * 5
    pipe = cluster.client(0)
    end = Unread(pipe)
    send(pipe, [[Op.GET, 100 + number, key, {"timeout": 60_000}] for number, key in enumerate(keys)])
    assert SIZE <= most_held(cluster) <= CONNECTION_MAX + SIZE
    answers = read_all(pipe, end, len(keys))
    assert sorted(answer[1] for answer in answers) == [100 + number for number in range(len(keys))]
    assert all(answer[0] == Op.FOUND and answer[2][0][4] == VALUE for answer in answers)
    settle(cluster)


@pytest.mark.parametrize("cold", [False, True])
@pytest.mark.parametrize("command", ["GET", "MGET"])
def test_a_redis_client_that_does_not_read_takes_bounded_memory(command: str, cold: bool) -> None:
    cluster = Cluster(3)
    keys = fill(cluster, 30)
    cluster.members[0].store.cold = None if cold else set()
    pipe = RedisPipe(cluster.members[0])
    end = Unread(pipe)
    if command == "GET":
        pipe.send_raw(b"".join(resp.command(b"GET", key) for key in keys * 3))
        assert most_held(cluster) <= CONNECTION_MAX + SIZE
        assert read_all(pipe, end, 90) == [VALUE] * 90
    else:  # one answer has to be whole before it goes out
        pipe.send_raw(resp.command(b"MGET", *keys) * 3)
        assert most_held(cluster) <= 2 * len(keys) * SIZE + CONNECTION_MAX
        assert read_all(pipe, end, 3) == [[VALUE] * len(keys)] * 3
    settle(cluster)


@pytest.mark.parametrize("where", ["memory", "disk", "coordinator"])
def test_atomic_values_that_are_not_read_take_bounded_memory_and_all_come_in_the_end(where: str) -> None:
    cluster = Cluster(5 if where == "coordinator" else 3)
    client = cluster.client(0)
    keys = [b"key %d" % number for number in range(COUNT)]
    for number, key in enumerate(keys):
        assert client.ask(Op.CHANGE, key, "set", VALUE, number.to_bytes(16, "big"), {})[0] == Op.OK
    settle(cluster)
    if where == "disk":
        for member in cluster.members:
            member.store.cold = None
    pipe = cluster.client(0)
    end = Unread(pipe)
    send(
        pipe, [[Op.CHANGE, number + 1, key, "get", None, None, {"timeout": 60_000}] for number, key in enumerate(keys)]
    )
    assert most_held(cluster) <= CONNECTION_MAX + 2 * SIZE
    answers = read_all(pipe, end, COUNT)
    assert sorted(answer[1] for answer in answers) == list(range(1, COUNT + 1))
    assert all(answer[2][0] == VALUE for answer in answers)
    settle(cluster)


def test_changes_with_large_values_take_bounded_memory_and_all_are_done() -> None:
    cluster = Cluster(3)
    pipe = cluster.client(0)
    send(
        pipe,
        [[Op.CHANGE, n + 1, b"%d" % n, "set", VALUE, n.to_bytes(16, "big"), {"timeout": 60_000}] for n in range(50)],
    )
    assert most_held(cluster) <= CONNECTION_MAX + 2 * SIZE
    answers = pipe.answers()
    cluster.run_until(lambda: answers.extend(pipe.answers()) or len(answers) == 50)
    assert {answer[0] for answer in answers} == {Op.OK}
    settle(cluster)


def test_a_large_state_is_exact_whoever_changes_it() -> None:
    """The node that leads does not keep it between two changes, but takes it from its record."""
    cluster = Cluster(3)
    clients = [cluster.client(number) for number in range(3)]
    version = 0
    for number in range(40):
        client = clients[[0, 0, 1, 0, 2, 2][number % 6]]
        id = number.to_bytes(16, "big")
        value = b"%d" % number + bytes(20_000)
        answer = client.ask(Op.CHANGE, b"k", "set", value, id, {"version": version})
        assert answer[0] == Op.OK
        assert client.ask(Op.CHANGE, b"k", "set", b"", bytes(15) + b"\xff", {"version": version or 1})[2] == "conflict"
        version = answer[2][1]
        assert clients[number % 3].ask(Op.CHANGE, b"k", "get", None, None, {})[2][:2] == [value, version]


@pytest.mark.parametrize("relayed", [False, True])
def test_puts_that_ask_for_the_values_take_bounded_memory(relayed: bool) -> None:
    """Of a client that reads nothing; they write next to nothing, beside large values."""
    cluster = Cluster(3)
    keys = keys_at_home(cluster.members[1 if relayed else 0], COUNT)
    store(cluster, keys)
    pipe = cluster.client(0)
    end = Unread(pipe)
    if relayed:  # a relay cannot know the size of its response, so only the full socket holds the next request back
        pipe.member.blocked.add(pipe.connection)
    send(
        pipe,
        [
            [Op.PUT, 100 + number, key, b"1", None, (1000 + number).to_bytes(16, "big"), {"return": True}]
            for number, key in enumerate(keys)
        ],
    )
    assert most_held(cluster) <= CONNECTION_MAX + 2 * SIZE
    answers = read_all(pipe, end, len(keys))
    assert all(answer[0] == Op.WRITTEN and len(answer[7]) == 2 for answer in answers)
    settle(cluster)


def test_repeated_puts_that_wait_for_room_are_still_puts() -> None:
    """A node first asks what became of the earlier copies; the large records that it finds need room."""
    cluster = Cluster(3)
    pipe = cluster.client(0)
    options = {"time": cluster.members[0].node.coordinator.time, "timeout": 60_000}
    puts = [[Op.PUT, 100 + at, b"key %d" % at, 3 * VALUE, None, b"%016d" % at, options] for at in range(12)]
    for _, _, *put in puts:
        assert pipe.ask(Op.PUT, *put)[0] == Op.WRITTEN
    settle(cluster)
    send(pipe, [[*put[:-1], {**options, "repeat": True}] for put in puts])
    assert {answer[0] for answer in read_all(pipe, Unread(pipe), len(puts))} == {Op.WRITTEN}
    assert all(len(cluster.client(1).ask(Op.GET, put[2], None)[2]) == 1 for put in puts)
    settle(cluster)


def test_many_clients_that_do_not_read_take_one_answer_each_at_most_and_others_are_served() -> None:
    cluster = Cluster(3)
    keys = fill(cluster, 10)
    deaf = [cluster.client(0) for _ in range(40)]
    for pipe in deaf:
        Unread(pipe)
        send(pipe, [[Op.GET, 100 + number, key, {"timeout": 60_000}] for number, key in enumerate(keys * 5)])
    assert most_held(cluster) <= NODE_MAX + len(deaf) * (SIZE + MIB)
    other = cluster.client(0)
    for key in keys:
        assert other.ask(Op.GET, key, None, wait_ms=100)[2][0][4] == VALUE
    for pipe in deaf:
        pipe.connection.drop()
    settle(cluster)


def test_what_waits_for_room_is_answered_at_its_deadline() -> None:
    cluster = Cluster(1, replicas=1, r=1, w=1)
    cluster.members[0].store.cold = None
    keys = fill(cluster, 40)
    pipe = cluster.client(0)
    end = Unread(pipe)
    send(pipe, [[Op.GET, 100 + number, key, {"timeout": 1000}] for number, key in enumerate(keys)])
    most_held(cluster)
    run_ms(cluster, 1_000)
    answers = read_all(pipe, end, len(keys))
    refused = [answer for answer in answers if answer[0] == Op.ERROR]
    assert refused
    assert {answer[2] for answer in refused} == {"overloaded"}
    assert "were not read in time" in refused[0][3]


def test_a_change_that_begins_as_a_read_and_waits_for_memory_gets_one_response() -> None:
    cluster = Cluster(3)
    pipe = cluster.client(0)
    assert pipe.ask(Op.CHANGE, b"k", "set", b"v" * 20_000, b"1" * 16, {})[0] == Op.OK
    settle(cluster)
    reader = cluster.client(0).connection
    reader.left(5 * NODE_MAX)
    pipe.send([Op.CHANGE, 2, b"k", "set", b"new", b"2" * 16, {"version": 1, "timeout": 1000}])
    run_ms(cluster, 100)
    assert pipe.answers() == []
    reader.left(0)
    run_ms(cluster, 2_000)
    assert [response[:3] for response in pipe.answers()] == [[Op.ERROR, 2, "conflict"]]
