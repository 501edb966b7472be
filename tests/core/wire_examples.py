"""Well-formed fields for each request that nodes handle in Python, and ways to spoil them."""

from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.data.record import Record
from dynafast.core.gc.epochs import view_hash
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.standby import ClusterRole
from tests.core.harness import Pipe
from tests.core.stories import okey

NUMBERS = [-(2**64), -1, 0, 1, 256, 2**32, 2**62, 2**63 - 1, 2**63, 2**64 - 1, 1.0, 0.5]
STRANGERS = [None, True, False, *NUMBERS, b"", b"8 bytes.", bytes(5000), "", "aGk=", "a\n", [], [None], {}]


def as_peer(cluster):
    """Return a connection to the first node, on which the second one seems to call."""
    node, caller = cluster.members[:2]
    pipe = Pipe(node)
    assert pipe.hello(**caller.node._links.hello_to(node.node.cluster.own.id))[0] == Op.HELLO
    return pipe


def examples(cluster):
    """Return operations with their fields, for the first of two nodes. None of them changes the members."""
    state = cluster.members[0].node.cluster
    other = cluster.members[1].node.cluster.own
    key, atomic = okey(b"key"), okey(ATOMIC_PREFIX + b"key")
    partition = state.partition_of(key)
    record = Record([(7, 1, 1)], [(7, 1, 1, bytes(16), b"value")]).encode()
    tombstone = accepted_record(Register(None), 257).encode()
    view, time = view_hash(state), state.clock.now()
    writer, row = [None, 2, 2, time], [b"key", [[b"value", 0]], 0, 0, 0]
    atomic_row = [ATOMIC_PREFIX + b"key", [[b"value", 0]], 1, 1, 0]
    return [
        *((op, []) for op in (Op.PING, Op.CHECK, Op.GOODBYE, Op.HORIZON, Op.RECOUNT)),
        (Op.HOME, [[1]]),
        (Op.SILENT, [other.id]),
        (Op.REACH, [None]),
        (Op.REACH, ["n1"]),
        (Op.GOSSIP, [{"hash": 1, "entries": []}]),
        (Op.GOSSIP, [{"entries": [{**other.to_wire(), "version": 0, "generation": 0, "follows": [other.id]}]}]),
        (Op.GOSSIP, [{"digests": [[other.id, 1, 1]], "removed": 0}]),
        (Op.JOIN, [{"node": b"newcomer", "name": "new", "replicas": 3, "zone": "z", "replace": None}]),
        (Op.LEAVE, ["nobody"]),
        (Op.STAY, ["n0"]),
        (Op.REMOVE, ["n0", False]),
        (Op.FAILOVER, ["n0"]),
        (Op.ADD_REGION, ["us", "eu", True]),
        (Op.MAY_GROW, [["eu"], [other.id]]),
        (Op.WEIGHT, ["n0", 1]),
        (Op.PERMIT, ["remove", b"stranger"]),
        (Op.UNPERMIT, [other.id]),
        (Op.ROOTS, [[partition]]),
        (Op.TREE, [partition, 1, 0, 16]),
        (Op.KEYS, [partition, 3, key, 10]),
        (Op.PIECES, [partition, 3, key, None, False]),
        (Op.READ, [partition, [key], 0]),
        (Op.OFFER, [partition, 0, [[key, 1]]]),
        (Op.MERGE, [partition, 0, [[key, record]]]),
        (Op.HINT, [0, [[other.id, key, record]]]),
        (Op.STREAM, [partition, key, 0]),
        (Op.GIVE, [[partition], [b"stranger"]]),
        (Op.REMIND, [[[partition, 0, 1]], [b"stranger"]]),
        (Op.CLAIM, [[[partition, 0, 2]], [b"stranger"]]),
        (Op.UNCLAIM, [[[partition, 0]]]),
        (Op.PREFETCH, [[key]]),
        (Op.ROUND, [{"round": 1, "view": view, "keys": [[key, 1]]}]),
        (Op.REAP, [{"keys": [[key, 1, [7]]]}]),
        (Op.GC_BARRIER, [1, view]),
        (Op.GC_PASSED, [1, view, [[other.id, [1, [2], [3]]]], 4]),
        (Op.GC_VERIFY, [[key], bytes(8), view]),
        (Op.GC_REAP, [[key], bytes(8), 0]),
        (Op.GC_PROMISE, [[atomic], 0, 256, bytes(8)]),
        (Op.GC_ACCEPT, [[atomic], 0, [tombstone]]),
        (Op.SCAN, [{"prefix": b"k", "cursor": None, "values": True, "r": 1, "atomic": False, "items": False}]),
        (Op.SAME_ROOTS, [[[partition, 1]]]),
        (Op.LIST, [partition, key, b"k"]),
        (Op.PROMISE, ["time"]),
        (Op.FEED, [b"k", bytes(16), 0]),
        (Op.KEPT_FEED, [other.id, b"k", bytes(16)]),
        (Op.KEEP_LOG, [other.id, bytes(16), [[b"\1" * 16, bytes(8)]], False]),
        (Op.STATES, [[b"key"]]),
        (Op.CONFIRM, [0, [[key, 1], [key, record]]]),
        (Op.SETTLE, [[atomic]]),
        (Op.PAGE, [b"k", None, 2**60, True, [b"k"]]),
        (Op.LOCAL_PAGE, [b"k", None, None, False, None]),
        (Op.WIDE_PAGE, [b"k", None, None, False, None, [["m4"], []]]),
        (Op.WIDE_LOCAL_PAGE, [b"k", None, None, False, None, [[], ["m5"]]]),
        (Op.MATCH, [b"k", False, time, [[key, key + b"z", 1, 1]]]),
        (Op.APPLY, [[*writer, True], [row, atomic_row]]),
        (Op.FENCE, [[[0, 0], *writer[1:]], [[ATOMIC_PREFIX + b"key", [], 0, 1, 4]]]),
        (Op.APPLY_PAGE, [writer, dumps([1, [b"key", 0, 0, 0]])]),
        (Op.LOAD, ["read", writer, 0, [[key, False]]]),
        (Op.LOAD, ["write", writer, 0, [[key, record]]]),
        (Op.LOAD, ["agree", writer, 0, [[atomic, [0, atomic_row]]]]),
        (Op.LOAD, ["prepare", writer, 0, [256, [key]]]),
        (Op.LOAD, ["accept", writer, 0, [[key], [record]]]),
        (Op.STANDBY, ["majority", ClusterRole()._asdict()]),
        (Op.SETTINGS, ["revoked", [[b"0123", b""]]]),
        (Op.SHARE, [{"digests": {"revoked": 1}}]),
        (Op.SHARE, [{"changes": {"later": [[b"name", 1, b"value"]]}}]),
        (Op.LIMITS, [True]),
        (Op.LIMIT_USE, [[[b"t/*/", b"t/1/", 1, 2, 3]]]),
        (Op.LIMIT_COUNT, [partition, key]),
        (Op.STATUS, [{"config": True}]),
        (Op.RING, [b"key"]),
        (Op.PLAN, [{"change": "join", "weight": 1, "zone": "z"}]),
        (Op.PLAN, [{"change": "leave", "name": "n1"}]),
        (Op.PLAN, [{"change": "weight", "name": "n1", "weight": 2}]),
        (Op.COMPACT, [False]),
        (Op.TOP, [b"k"]),
        (Op.USAGE, [b"k", partition, key]),
        (Op.UPGRADE, ["check", False]),
        (Op.PUBLISH, [b"channel", b"message"]),
        (Op.SUBSCRIPTIONS, ["counts", b"", [b"channel"]]),
        (Op.FLUSHING, [[b""], None]),
        (Op.SCRIPTS, ["find", [b"", True, False], [bytes(40)]]),
    ]


def spoiled(item, path=""):
    """Yield copies of *item* in which one part is replaced, missing or added, each with a description."""
    if isinstance(item, list):
        yield f"{path} longer", [*item, 0]
        yield f"{path} shorter", item[:-1]
        for index, part in enumerate(item):
            for change, other in _in_place_of(part, f"{path}[{index}]"):
                yield change, [*item[:index], other, *item[index + 1 :]]
    elif isinstance(item, dict):
        yield f"{path} with an unknown key", {**item, "unknown": 1}
        yield f"{path} with a number as a key", {**item, 1: 1}
        for name, part in item.items():
            yield f"{path} without {name}", {key: value for key, value in item.items() if key != name}
            for change, other in _in_place_of(part, f"{path}.{name}"):
                yield change, {**item, name: other}


def _in_place_of(part, path):
    yield from ((f"{path} = {stranger!r:.24}", stranger) for stranger in STRANGERS)
    yield from spoiled(part, path)
