"""Runs random Redis commands on an atomic key of a cluster that has converged, and checks each reply against a model.

The histories of a run know only a few commands, since they must allow for unknown outcomes. Here one client works
alone and without faults, so each reply has only one right value.
"""

from functools import partial
from random import Random

from dynafast._ext.clock import to_ms
from dynafast._ext.codec import dumps
from dynafast.client.calls import Call, CallSteps
from dynafast.errors import DynafastError
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.redis_model import ModelKey
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.workloads.programs import Program

INVARIANT = "replies-true"
KEY = b"modelled"
LONG_COUNT = 70  # commands in a long transaction, each of which the `READS` follow
SHORT_COUNT = 3  # transactions of one command after it
TTL_S = 10**7  # no value expires during the check

# In these patterns, a word in small letters stands for one of its `_choices`, and "..." repeats what follows it.
COMMANDS = {
    "string": (
        "SET string presence get expiry",
        "SET string presence get keep",
        "GET",
        "STRLEN",
        "GETEX expiry",
        "GETEX PERSIST",
        "INCRBY number",
        "DECRBY number",
    ),
    "hash": ("HSET ... member string", "HDEL ... member", "HGET member", "HGETALL"),
    "set": ("SADD ... member", "SREM ... member", "SISMEMBER member", "SMEMBERS"),
    "list": (
        "LPUSH ... member",
        "RPUSH ... member",
        "LPOP",
        "LINDEX index",
        "LRANGE index index",
        "LREM 0 member",
        "LTRIM index index",
    ),
    "zset": ("ZADD ... index member", "ZREM ... member", "ZSCORE member", "ZRANK member", "ZRANGE index index"),
}
ON_ANY_TYPE = ("DEL", "EXISTS", "PEXPIRETIME", "PEXPIREAT instant condition", "LOAD collection encoded 0")
# The model can follow these only if it knows the node's time.
RELATIVE = ("TTL", "EXPIRE seconds condition", "SETEX lifetime string", "SET string EX lifetime", "GETEX PX millis")
READS = ("GET", "HGETALL", "HLEN", "SMEMBERS", "SCARD", "LRANGE 0 -1", "ZRANGE 0 -1", "PEXPIRETIME")
NUMBERS = (0, 1, -7, 2**63 - 1, -(2**63))
MEMBERS = (b"", b"a", b"b", b"ab", b"bb", b"c" * 23, b"c" * 24, b"d" * 300)

Command = list[bytes]


def check_replies(sim: SimulatedCluster, rng: Random) -> None:
    """For three types, run a long transaction and then single commands. Each must leave the state of the model."""
    program = Program(sim, "modelled", timeout_ms=30_000)
    commands = _Commands(rng, to_ms(sim.time))
    model = ModelKey()

    def run(transaction: list[Command], *, tells_time: bool = False) -> None:
        try:
            replies, *_ = program.call(partial(_change, transaction))
        except DynafastError as error:
            raise ViolationError(INVARIANT, f"a transaction fails without any fault: {error}") from error
        if tells_time:
            model.now_ms = replies[1] - 1000 * TTL_S
        for words, reply in zip(transaction, replies, strict=True):
            expected = model.run(words)
            if (reply.split()[0] if isinstance(reply, str) else reply) != expected:
                raise ViolationError(INVARIANT, f"{words!r:.300} has the reply {reply!r:.300}, not {expected!r:.300}")

    reads = list(map(commands.draw, READS))
    for patterns in rng.sample(list(COMMANDS.values()), 3):
        timing = [[b"SETEX", b"%d" % TTL_S, b""], [b"PEXPIRETIME"], [b"DEL"]]
        mixed = [*patterns * 8, *ON_ANY_TYPE * 2, *RELATIVE, *rng.choice(list(COMMANDS.values()))]
        drawn = map(commands.draw, rng.choices(mixed, k=LONG_COUNT))
        run([*timing, *(words for command in drawn for words in (command, *reads))], tells_time=True)
        for pattern in rng.choices([*patterns, *ON_ANY_TYPE], k=SHORT_COUNT):
            run([*reads, commands.draw(pattern)])
        run(reads)
    program.stop()


def _change(transaction: list[Command], call: Call) -> CallSteps[object]:
    return call.change(KEY, "run", transaction, {}, timeout=None)


class _Commands:
    """Draws the words of commands."""

    def __init__(self, rng: Random, now_ms: int) -> None:
        self._rng = rng
        later_s = now_ms // 1000 + TTL_S
        instants = [b"1", *(b"%d" % (1000 * (later_s + offset)) for offset in (-1000, 0, 1000))]
        numbers = [b"%d" % number for number in NUMBERS]
        self._choices: dict[str, list[Command]] = {
            "string": [[word] for word in (*numbers, b"", b"-", b"01", b"1x", b"%d" % 2**63, b"9" * 20)],
            "number": [[word] for word in numbers],
            "member": [[word] for word in MEMBERS],
            "index": [[b"%d" % index] for index in (0, 0, 1, 2, 9, -1, -1, -2, -9)],
            "presence": [[], [b"NX"], [b"XX"]],
            "get": [[], [b"GET"]],
            "keep": [[], [b"KEEPTTL"]],
            "expiry": [[], [b"EXAT", b"%d" % later_s], *([b"PXAT", instant] for instant in instants)],
            "instant": [[instant] for instant in instants],
            "condition": [[], [b"NX"], [b"XX"], [b"GT"], [b"LT"], [b"XX", b"LT"]],
            "seconds": [[b"-1"], [b"%d" % TTL_S], [b"%d" % (2 * TTL_S)]],
            "lifetime": [[b"%d" % TTL_S]],
            "millis": [[b"%d" % (1000 * TTL_S + 500)]],
            "encoded": [[tag + dumps(rng.choices(MEMBERS, k=4))] for tag in (b"h", b"s", b"l") * 3],
        }

    def draw(self, pattern: str) -> Command:
        """Return a command that fits a pattern. One with many members takes another way through the node."""
        once, _, repeated = pattern.partition("...")
        parts = once.split() + repeated.split() * self._rng.choice((1, 1, 2, 3, 12))
        return [word for part in parts for word in self._rng.choice(self._choices.get(part, [[part.encode()]]))]
