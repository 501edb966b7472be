"""The calls of the SLA matrix, through each interface. Each has a key of its own, whose home is the faulty node."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from itertools import count, cycle
from typing import Any, NamedTuple

import redis

from bench.breadth.web import exchange
from bench.dynamodb.load import Connection, Request, definition, request
from dynafast import Client, lww
from dynafast._ext.keys import item_key
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.address import parse_address
from dynafast.sessions import Sessions
from dynafast.sim.sla.kinds import UPDATE
from dynafast.testing import Cluster, Node
from dynafast.testing.dev import Dashboard

PYTHON, RESP, REDIS, HTTP, GATEWAY = "Python", "--resp", "--redis", "HTTP", "gateway"
VALUE = b"v" * 100
TTL_S = 3600
TIMEOUT_S = 5.0
RETRY_S = 0.01
TABLE = "carts"


class Kind(NamedTuple):
    """One row of the matrix.

    Attributes:
        is_costly: whether it is called less often, so that the load stays light.
        is_local: whether it is a Redis client of the faulty node itself.
    """

    interface: str
    name: str
    call: Callable[[], object]
    is_costly: bool = False
    is_local: bool = False


class Keys:
    """Finds unused keys whose home is a node."""

    def __init__(self, client: Client, home: Node) -> None:
        self._client = client
        self._home = home
        self._names = (f"key-{number:05}" for number in count())

    def is_homed(self, stored: bytes) -> bool:
        """Whether the node is the home of a key, as nodes store it."""
        return bool(self._client.ring(stored)["preference"][0] == self._home.name)

    def find(self, stored: Callable[[bytes], bytes]) -> str:
        """Return a name for which *stored* gives such a key."""
        return next(name for name in self._names if self.is_homed(stored(name.encode())))

    def ordinary(self) -> str:
        """Return an ordinary key with a value."""
        key = self.find(bytes)
        self._client.put(key, VALUE)
        return key

    def atomic(self) -> str:
        """Return an atomic key with a number."""
        key = self.find(ATOMIC_PREFIX.__add__)
        self._client.atomic.put(key, "0")
        return key

    def of_items(self) -> str:
        """Return a key for items or a counter."""
        return self.find(lambda name: item_key(name, b"item"))


def all_kinds(cluster: Cluster, faulty: Node, stack: ExitStack) -> list[Kind]:
    """Start the servers and the clients, which end with the *stack*, and return all calls."""
    client = stack.enter_context(cluster.client(resolver=lww))
    keys = Keys(client, faulty)
    return [
        *_ordinary_calls(cluster, client, keys),
        *_item_calls(client, keys),
        *_atomic_calls(client, keys),
        *_session_calls(client, keys),
        *_redis_calls(cluster, faulty, keys, stack),
        *_http_calls(cluster, keys, stack),
        *_gateway_calls(cluster, client, keys, stack),
    ]


def _in_turns(*calls: Callable[[], object]) -> Callable[[], object]:
    turns = cycle(calls)
    return lambda: next(turns)()


def _ordinary_calls(cluster: Cluster, client: Client, keys: Keys) -> Iterator[Kind]:
    def put(key: str) -> None:
        client.put(key, VALUE, context=client.get(key).context)

    def connect(key: str) -> None:
        with cluster.client() as new:
            new.get(key)

    overwrite = partial(client.put, value=VALUE, overwrite=True)
    deleted = keys.ordinary()
    batch = [keys.ordinary() for _ in range(3)]
    put_many = partial(client.put_many, dict.fromkeys(batch, VALUE), overwrite=True)
    yield Kind(PYTHON, "get", partial(client.get, keys.ordinary()))
    yield Kind(PYTHON, "get and put", partial(put, keys.ordinary()))
    yield Kind(PYTHON, "overwrite", partial(overwrite, keys.ordinary()))
    yield Kind(PYTHON, "delete", _in_turns(partial(client.delete, deleted), partial(overwrite, deleted)))
    yield Kind(PYTHON, UPDATE, partial(client.update, keys.ordinary(), lambda _old: VALUE))
    yield Kind(PYTHON, "touch", partial(client.touch, keys.ordinary(), TTL_S))
    yield Kind(PYTHON, "put_many, get_many", _in_turns(put_many, lambda: dict(client.get_many(batch))))
    yield Kind(PYTHON, "scan", lambda: list(client.scan("key-")), is_costly=True)
    yield Kind(PYTHON, "new client", partial(connect, keys.ordinary()), is_costly=True)


def _item_calls(client: Client, keys: Keys) -> Iterator[Kind]:
    written, listed = client.sorted_map(keys.of_items()), client.sorted_map(keys.of_items())
    listed.put("item", VALUE)
    counted, deleted = client.counter(keys.of_items()), keys.of_items()
    counted.add()
    yield Kind(PYTHON, "item put", partial(written.put, "item", VALUE, overwrite=True))
    yield Kind(PYTHON, "range", lambda: list(listed.items()))
    yield Kind(PYTHON, "counter add", client.counter(keys.of_items()).add)
    yield Kind(PYTHON, "counter value", counted.value)
    turns = _in_turns(client.counter(deleted).add, client.sorted_map(deleted).delete_range)
    yield Kind(PYTHON, "counter add after a delete", turns)


def _atomic_calls(client: Client, keys: Keys) -> Iterator[Kind]:
    atomic = client.atomic

    def lock(key: str) -> None:
        with atomic.lock(key, TIMEOUT_S, timeout=TIMEOUT_S):
            pass

    yield Kind(PYTHON, "atomic get", partial(atomic.get, keys.atomic()))
    yield Kind(PYTHON, "atomic put", partial(atomic.put, keys.atomic(), VALUE))
    yield Kind(PYTHON, "atomic increment", partial(atomic.increment, keys.atomic()))
    yield Kind(PYTHON, "atomic update", partial(atomic.update, keys.atomic(), lambda _old: VALUE))
    yield Kind(PYTHON, "lock and release", partial(lock, keys.find(ATOMIC_PREFIX.__add__)))
    yield Kind(PYTHON, "atomic scan", lambda: list(atomic.scan("key-")), is_costly=True)


def _session_calls(client: Client, keys: Keys) -> Iterator[Kind]:
    for number in count():
        prefix = f"session-{number}/"
        sessions = Sessions(client, prefix=prefix)
        cookie = sessions.create(VALUE, ttl=TTL_S).id
        if all(map(keys.is_homed, client.scan(prefix))):
            break
    yield Kind(PYTHON, "session renewal", lambda: sessions.save(sessions.load(cookie), VALUE, ttl=TTL_S))
    yield Kind(PYTHON, "login and logout", lambda: sessions.end(sessions.create(VALUE, ttl=TTL_S)), is_costly=True)


class _RedisClient:
    """Sends commands to one port of a *node*. It has no pool, which would hide the end of a connection."""

    def __init__(self, node: Node, port: str) -> None:
        self._node = node
        self._port = port
        self._connection: Any = None

    def send(self, *words: str) -> None:
        """Send a command. After a lost connection, the next one looks the port up again, which a restart changes."""
        if self._connection is None:
            host, port = parse_address(getattr(self._node, self._port.removeprefix("--")))
            self._connection = redis.Connection(host=host, port=port, socket_timeout=TIMEOUT_S)
        try:
            self._connection.send_command(*words)
            self._connection.read_response()
        except redis.ConnectionError, redis.TimeoutError:
            self.close()
            raise

    def close(self) -> None:
        """End the connection."""
        if self._connection is not None:
            self._connection.disconnect()
        self._connection = None


class MovingClient:
    """A Redis client that repeats a command until it succeeds, and moves to *other* once its connection has ended."""

    def __init__(self, own: _RedisClient, other: _RedisClient, *words: str) -> None:
        self._own = self._used = own
        self._other = other
        self._words = words

    def __call__(self) -> None:
        """Send the command."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return self._used.send(*self._words)
            except redis.RedisError as error:
                if time.monotonic() > deadline:
                    raise
                if isinstance(error, redis.ConnectionError):
                    self._used = self._other
                time.sleep(RETRY_S)

    def move_back(self) -> None:
        """Use the first node again."""
        self._used = self._own


def _redis_calls(cluster: Cluster, faulty: Node, keys: Keys, stack: ExitStack) -> Iterator[Kind]:
    healthy = next(node for node in cluster.nodes if node is not faulty)
    for port, key_of, commands in (
        (RESP, keys.ordinary, [["GET"], ["SET", "1"], ["EXPIRE", str(TTL_S)], ["DEL"]]),
        (REDIS, keys.atomic, [["GET"], ["SET", "1"], ["INCR"]]),
    ):
        for name, *arguments in commands:
            client = stack.enter_context(closing(_RedisClient(healthy, port)))
            yield Kind(port, name, partial(client.send, name, key_of(), *arguments))
        own, other = (stack.enter_context(closing(_RedisClient(node, port))) for node in (faulty, healthy))
        yield Kind(port, "SET at the faulty node", MovingClient(own, other, "SET", key_of(), "1"), is_local=True)


def _sender(address: str, stack: ExitStack, *requests: Request) -> Callable[[], object]:
    """Return a function that sends some HTTP requests in turns, over a connection of its own."""
    connection = stack.enter_context(closing(Connection(parse_address(address).port)))
    return _in_turns(*(partial(exchange, [connection], [one]) for one in requests))


def _http_calls(cluster: Cluster, keys: Keys, stack: ExitStack) -> Iterator[Kind]:
    server = Dashboard(cluster, "web", [f"--at={address}" for address in cluster.addresses], folder="web")
    stack.callback(server.kill)
    server.start()
    for method, kind in (("GET", "keys"), ("PUT", "keys"), ("DELETE", "keys"), ("GET", "atomic"), ("PUT", "atomic")):
        key = keys.atomic() if kind == "atomic" else keys.ordinary()
        body = VALUE if method == "PUT" else b""
        head = f"{method} /{kind}/{key} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
        yield Kind(HTTP, f"{method} /{kind}", _sender(server.address, stack, Request(head.encode() + body, b"", 0)))


def _gateway_calls(cluster: Cluster, client: Client, keys: Keys, stack: ExitStack) -> Iterator[Kind]:
    sender = partial(_sender, cluster.dynamodb().address, stack)
    sender(request("CreateTable", definition(TABLE), "TableDescription"))()

    def asking(operation: str, expected: str = "{", **body: object) -> Request:
        return request(operation, {"TableName": TABLE, **body}, expected)

    def key_named(name: str) -> dict[str, object]:
        return {"pk": {"S": name}, "sk": {"N": "0"}}

    def stored(name: bytes) -> bytes:
        """Put an item, and return its key on the ring. That has only a hash of the name."""
        sender(asking("PutItem", Item=key_named(name.decode())))()
        changes = (change for page in client.state_pages() for change in page.changes)
        return next(one.stored_key for one in changes if any(name in version.value for version in one.versions))

    got, put, updated, deleted, *pair = (key_named(keys.find(stored)) for _ in range(6))
    one = {":one": {"N": "1"}}
    update = asking("UpdateItem", Key=updated, UpdateExpression="ADD visits :one", ExpressionAttributeValues=one)
    query = asking("Query", "key-", KeyConditionExpression="pk = :pk", ExpressionAttributeValues={":pk": got["pk"]})
    puts = [{"Put": {"TableName": TABLE, "Item": item}} for item in pair]
    yield Kind(GATEWAY, "GetItem", sender(asking("GetItem", "key-", Key=got)))
    yield Kind(GATEWAY, "PutItem", sender(asking("PutItem", Item=put)))
    yield Kind(GATEWAY, "UpdateItem", sender(update))
    yield Kind(GATEWAY, "DeleteItem", sender(asking("DeleteItem", Key=deleted), asking("PutItem", Item=deleted)))
    yield Kind(GATEWAY, "Query", sender(query))
    yield Kind(GATEWAY, "Scan", sender(asking("Scan", "key-")), is_costly=True)
    transaction = request("TransactWriteItems", {"TransactItems": puts}, "{")
    yield Kind(GATEWAY, "TransactWriteItems", sender(transaction), is_costly=True)
