"""Sends mutated requests of clients, peers and Redis clients to real nodes.

The valid requests are recorded from a simulated cluster, so a new operation is fuzzed once the simulator uses it.
"""

import time
from collections import Counter, defaultdict
from contextlib import suppress
from random import Random
from unittest.mock import patch

from dynafast._ext.clock import from_ms, to_ms
from dynafast._ext.codec import FrameReader, dumps, frame, loads
from dynafast.protocol import Op
from dynafast.sim.machines.host import Process
from dynafast.sim.machines.network import REDIS_CLIENTS
from dynafast.sim.machines.world import EPOCH_MS
from dynafast.sim.run import simulate
from dynafast.testing import Cluster
from tests.fuzz.mutations import mutated, mutated_bytes
from tests.fuzz.servers import check_alive, exchange
from tests.redis.commands import ROWS, command_of

# The first two name addresses, which real nodes would dial. The others end a node's service on purpose.
LEFT_OUT = {Op.GOSSIP, Op.JOIN, Op.LEAVE, Op.REMOVE, Op.STANDBY}
OPS = [op for op in Op if op.roles and op not in LEFT_OUT]
BATCH_COUNT = 10  # requests on one connection
DAY_MS = 86_400_000


def mutated_message(message: list, rng: Random) -> list:
    """Change a field, or a part of a record that is encoded in one."""

    def change_bytes(data, rng):
        with suppress(ValueError):
            if isinstance(inner := loads(data), list):
                return dumps(mutated(inner, rng))
        return mutated_bytes(data, rng)

    fields = mutated(message[2:], rng, change_bytes)
    return [*message[:2], *fields] if isinstance(fields, list) else message


def _record(seed: int):
    """Return the fields of the messages that simulated nodes receive, by operation, and the number of partitions."""
    samples, readers, received = defaultdict(list), defaultdict(FrameReader), Process.received

    def record(process, end, data):
        if end.far.owner.place != REDIS_CLIENTS:
            for op, _, *fields in readers[end].feed(data):
                samples[op].append(fields)
        received(process, end, data)

    with patch.object(Process, "received", record):
        result = simulate(seed, nodes=4, ops=300, faults=frozenset({"kill"}), workloads=["feed", "backup"])
    return samples, result.options.partitions


def _in_present(item):
    """Move the timestamps of the simulator to the present, so that the nodes do not refuse them as late."""
    match item:
        case list():
            return [_in_present(one) for one in item]
        case dict():
            return {name: _in_present(value) for name, value in item.items()}
        case int() if abs(to_ms(item) - EPOCH_MS) < DAY_MS:
            return from_ms(int(time.time() * 1000)) + item % from_ms(1)
    return item


def _request(samples, id: int, rng: Random) -> bytes:
    op = rng.choice(rng.choice([OPS, [Op.GET, Op.PUT, Op.CHANGE, Op.STORE, Op.PREPARE, Op.ACCEPT, Op.PROPOSE]]))
    guessed = [rng.choice([None, 0, 1, b"", b"key", [], {}]) for _ in op.fields]
    fields = dict(zip(op.fields, _in_present(rng.choice(samples[op] or [guessed])), strict=True))
    if "round" in fields:
        fields["round"] = _in_present(from_ms(EPOCH_MS))
    if op is Op.PUT:
        fields["context"] = rng.choice([None, None, fields["context"]])  # that of another cluster is refused
    if op is Op.STORE and samples[Op.ACCEPT] and rng.random() < 0.3:  # as when an atomic key is repaired
        fields["key"], _, fields["record"] = _in_present(rng.choice(samples[Op.ACCEPT]))
    message = [op.value, id, *fields.values()]
    for _ in range(rng.randrange(3)):
        message = mutated_message(message, rng)
    if rng.random() < 0.03:
        body = mutated_bytes(dumps(message), rng)
        return len(body).to_bytes(4, "big") + body
    return frame(message)


def _command(rng: Random) -> bytes:
    words = command_of(rng.choice(ROWS), rng.getrandbits(32), 0)
    if rng.random() < 0.3:
        at = rng.randrange(len(words))
        words[at] = mutated_bytes(words[at], rng)
    data = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
    return mutated_bytes(rng.choice([data, b" ".join(words) + b"\r\n"]), rng) if rng.random() < 0.05 else data


def fuzz(seed: int, count: int = 1500) -> Counter:
    """Open *count* connections to a new cluster, and count the responses by kind."""
    rng, outcomes = Random(seed), Counter()
    samples, partitions = _record(seed)
    options = ["--feed", "1h", "--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]
    with Cluster(1 + seed % 2, partitions=partitions, options=options) as cluster, cluster.client(timeout=30) as client:
        as_client = {"version": 1, "role": "client"}
        as_peer = next(fields for [fields] in samples[Op.HELLO] if fields["role"] == "peer" and fields["to"])
        as_peer |= {"cluster": bytes.fromhex(client.status()["cluster"]["id"]), "to": None}
        for _ in range(count):
            node = rng.choice(cluster.nodes)
            if rng.random() < 0.2:
                data = b"".join(_command(rng) for _ in range(BATCH_COUNT)) + b"ECHO the-end\r\n"
                received = exchange(rng.choice([node.redis, node.resp]), data, lambda got: b"the-end" in got)
                outcomes["redis lines"] += received.count(b"\r\n")
                continue
            hello = [Op.HELLO.value, 0, rng.choice([as_client, as_peer, as_peer])]
            data = frame(mutated_message(hello, rng) if rng.random() < 0.05 else hello)
            data += b"".join(_request(samples, id + 1, rng) for id in range(BATCH_COUNT))
            received = exchange(node.address, data, lambda got: len(FrameReader().feed(got)) > BATCH_COUNT)
            outcomes.update(one[2] if one[0] == Op.ERROR else Op(one[0]).name for one in FrameReader().feed(received))
        check_alive(*cluster.nodes)
        for node in cluster.nodes:
            client.status(at=node.address)
    return outcomes
