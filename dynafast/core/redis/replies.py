"""Replies and errors of Redis commands.

Handlers return replies in their RESP2 form, which can travel between nodes and into scripts. A shape then adds the
types that only the client's connection needs.
"""

from collections.abc import Callable
from typing import Any

from dynafast._ext.data.values import CommandError
from dynafast._ext.wire.resp import Typed

Reply = Any  # None, an integer, bytes, a list of replies, or a ``str``: a status, or an error if it begins with a dash
Shape = Callable[[Reply, list[bytes], int], Reply]  # (reply that is no error, words of the command, protocol)

NULL_ARRAY = Typed(b"*", None)


def wrong_arity(name: str) -> CommandError:
    """Return the error for a wrong number of arguments."""
    return CommandError(f"wrong number of arguments for '{name.lower()}' command")


def is_error(reply: Reply) -> bool:
    """Whether a reply is an error."""
    return isinstance(reply, str) and reply.startswith("-")


def in_shape(shape: Shape, reply: Reply, words: list[bytes], protocol: int) -> Reply:
    """Return a reply with the types of a protocol. An error stays as it is."""
    return reply if is_error(reply) else shape(reply, words, protocol)


def first_error(replies: list[Reply]) -> str | None:
    """Return the first error among *replies*, if any."""
    return next(filter(is_error, replies), None)


def from_script(reply: Reply) -> Reply:
    """Return the reply in a response to `Run` with its types."""
    if isinstance(reply, dict):
        [(mark, inner)] = reply.items()
        return Typed(mark.encode(), from_script(inner))
    return list(map(from_script, reply)) if isinstance(reply, list) else reply


def time_reply(now_ms: int) -> list[bytes]:
    """Return a time as seconds and microseconds."""
    return [b"%d" % (now_ms // 1000), b"%d" % (now_ms % 1000 * 1000)]


# ---- shapes


def as_map(reply: Reply, _words: list[bytes], _protocol: int) -> Reply:
    """Alternating keys and values."""
    return Typed(b"%", reply)


def as_set(reply: Reply, _words: list[bytes], _protocol: int) -> Reply:
    """A list of distinct members; any other reply is left alone."""
    return Typed(b"~", reply) if isinstance(reply, list) else reply


def as_text(reply: Reply, _words: list[bytes], _protocol: int) -> Reply:
    """Text for people to read."""
    return Typed(b"=", b"txt:" + reply)


def as_doubles(reply: Reply, _words: list[bytes], _protocol: int) -> Reply:
    """A score or a list of scores; any other reply is left alone."""
    if isinstance(reply, list):
        return [score and Typed(b",", score) for score in reply]
    return Typed(b",", reply) if isinstance(reply, bytes) else reply


def scored(flat: list[bytes]) -> list[Reply]:
    """Return alternating members and scores as pairs."""
    return [[member, Typed(b",", score)] for member, score in zip(flat[::2], flat[1::2], strict=True)]
