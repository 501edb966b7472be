"""What a command can wait for. Such a command is a generator, which `RespConnection` runs.

It yields a list of requests about keys, or one request to the node, receives the responses, and returns its reply.
"""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from dynafast.core.redis.replies import Reply
from dynafast.core.redis.table import Words
from dynafast.protocol import Op

PARTS_MAX = 256  # keys that are requested at the same time
TRIES_MAX = 100  # of a command that reads a key and then writes it, while others write it too
BEATEN = f"-OVERLOADED others changed the key {TRIES_MAX} times meanwhile: nothing was done"


@dataclass(slots=True)
class Part:
    """Operations on one atomic key. The response is (replies, version of the key), or None after a conflict.

    Attributes:
        reads: whether the operations change nothing, so that no agreement is needed.
        version: the operations run only if the key has this version, 0: no value; None: in any case.
    """

    key: bytes
    commands: list[Words]
    reads: bool
    version: int | None = None
    op: ClassVar[Op] = Op.CHANGE


@dataclass(slots=True)
class Lookup:
    """Reads a last-write-wins key. The response is (value or None, expiry, now, context), in Unix milliseconds."""

    key: bytes
    op: ClassVar[Op] = Op.GET


@dataclass(slots=True)
class Write:
    """Writes a last-write-wins key; a *value* of None deletes it. A *ttl_ms* of 0 means no expiry.

    Unless *overwrite* is set, the response is None if the key has versions that *context* does not cover.
    """

    key: bytes
    value: bytes | None
    context: bytes | None
    ttl_ms: int = 0
    overwrite: bool = False
    op: ClassVar[Op] = Op.PUT
    reads: ClassVar[bool] = False


class Page(NamedTuple):
    """Lists stored keys with *prefix* from a *position* on the ring. The response is (keys, next position or 0)."""

    prefix: bytes
    position: int


class Run(NamedTuple):
    """Runs a Lua script. The response is [new (data, collection, end) or None if it wrote nothing, reply].

    In the reply, ``{mark: value}`` stands for a `Typed` until it reaches the node.

    Attributes:
        keys: no key, or one, which may be repeated. Its value is *data*, *collection* and *end* as in `Value`.
        mode: ``write``, ``read`` (refuse writes), or ``compile`` (only check the syntax).
        upgraded: whether the script may use collections.
        seed: for commands with random replies.
    """

    source: bytes
    keys: Words
    arguments: Words
    data: bytes | None = None
    collection: bool = False
    end: int = 0
    mode: str = "write"
    upgraded: bool = True
    seed: int = 0


Steps = Generator[Sequence[Part | Lookup | Write] | Page | Run, Any, Reply]


class Plan(NamedTuple):
    """A command that has begun.

    Attributes:
        steps: its generator.
        keys: the keys on which later commands must wait for this one.
        apart: whether this command waits for all earlier ones, and all later ones for this one.
    """

    steps: Steps
    keys: Sequence[bytes] = ()
    apart: bool = False


def at_once(reply: Reply) -> Plan:
    """Return the plan of a command that waits for nothing."""

    def steps() -> Steps:
        yield from ()
        return reply

    return Plan(steps())
