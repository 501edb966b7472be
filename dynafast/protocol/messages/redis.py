"""What nodes ask of each other for Redis clients: channels, scripts and flushes."""

from typing import Literal, NamedTuple

from dynafast.protocol.messages.base import Request

SubscriptionKind = Literal["counts", "channels", "patterns"]


class Publish(Request[None]):
    """Passes a message on to a node's subscribers. If both fields are None, that node has missed messages."""

    channel: bytes | None
    message: bytes | None


class Goodbye(Request[None]):
    """Says that the sender will publish no more."""


class Subscriptions(Request[object]):
    """Asks what `Channels.subscriptions` says at a node."""

    kind: SubscriptionKind
    prefix: bytes
    names: list[bytes]


class Group(NamedTuple):
    """The scripts of tokens with equal rights, either from SCRIPT LOAD or from EVAL.

    A full cache evicts from its largest group. So a client that floods it evicts the scripts of its own group.
    """

    prefix: bytes
    may_write: bool
    is_loaded: bool


class Scripts(Request[object]):
    """Acts on a node's Lua scripts. ``find`` returns digests, and ``get`` a group and a source, or None."""

    action: Literal["find", "get", "add", "flush", "offer"]
    group: Group
    items: list[bytes]


class Flushing(Request[None]):
    """Says that the sender begins to empty these databases, within the prefix of a token if there is one."""

    databases: list[bytes]
    prefix: bytes | None
