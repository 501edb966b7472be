"""The subscriptions of one node's Redis clients, and their limits. May not: know other nodes."""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import chain, groupby

from dynafast._ext.data.glob import Glob
from dynafast._ext.data.values import UnsupportedError
from dynafast._ext.wire.resp import RespConnection
from dynafast.core.redis.patterns import glob
from dynafast.protocol.access import Pass
from dynafast.protocol.limits import KEY_MAX

# A subscription takes this much memory besides its name.
SUBSCRIPTION_COST = 512
SIZE_MAX = 32 * 1024 * 1024
NODE_SIZE_MAX = 128 * 1024 * 1024
# Each message is tried against every distinct pattern of a node, and a compiled pattern takes 2 to 10 KiB.
PATTERNS_MAX = 5000
NODE_PATTERNS_MAX = 10_000
LISTED_MAX = 4 * 1024 * 1024  # bytes of the names that one node reports for PUBSUB

Confirmation = list[bytes | int | None]  # the reply to a subscription or its end


@dataclass(slots=True)
class _Subscriber:
    """What one connection has subscribed to. Each name has the token that has allowed its subscription."""

    channels: dict[bytes, Pass | None] = field(default_factory=dict)
    patterns: dict[bytes, Pass | None] = field(default_factory=dict)
    size: int = 0


class Subscribers:
    """The connections of a node that have subscriptions."""

    def __init__(self) -> None:
        # These are dictionaries in the place of sets, since they keep an order.
        self._channels: dict[bytes, dict[RespConnection, None]] = {}
        self._patterns: dict[bytes, dict[RespConnection, None]] = {}
        self._matchers: dict[bytes, Glob] = {}
        self._subscribers: dict[RespConnection, _Subscriber] = {}
        self._size = 0

    def deliver(self, channel: bytes, message: bytes) -> int:
        """Send a message to its subscribers, and return how many subscriptions it matches."""
        connections = list(self._channels.get(channel, ()))
        for connection in connections:
            connection.push([b"message", channel, message])
        count = len(connections)
        for pattern, matcher in self._matchers.items():
            if matcher.fullmatch(channel):
                for connection in list(self._patterns[pattern]):
                    connection.push([b"pmessage", pattern, channel, message])
                    count += 1
        return count

    def subscribe(
        self, connection: RespConnection, names: list[bytes], token: Pass | None, *, pattern: bool
    ) -> tuple[Confirmation, ...]:
        """Subscribe to channels or patterns, while *token* is valid. Return the replies.

        Raises:
            CommandError: a limit would be passed, so nothing was subscribed.
        """
        subscriber = self._subscribers.get(connection) or _Subscriber()
        own = subscriber.patterns if pattern else subscriber.channels
        added = [name for name in dict.fromkeys(names) if name not in own]
        size = self._checked_size(subscriber, added)
        if pattern:
            self._matchers |= self._compile(subscriber, added)
        self._subscribers[connection] = subscriber
        subscriber.size += size
        self._size += size
        index = self._patterns if pattern else self._channels
        replies: list[Confirmation] = []
        for name in names:
            connection.subscriptions += name not in own
            own[name] = token
            index.setdefault(name, {})[connection] = None
            replies.append([b"psubscribe" if pattern else b"subscribe", name, connection.subscriptions])
        return tuple(replies)

    def _checked_size(self, subscriber: _Subscriber, added: list[bytes]) -> int:
        if any(len(name) > KEY_MAX for name in added):
            raise UnsupportedError(f"the name of a channel must have at most {KEY_MAX} bytes")
        size = sum(map(len, added)) + SUBSCRIPTION_COST * len(added)
        if subscriber.size + size > SIZE_MAX or self._size + size > NODE_SIZE_MAX:
            raise UnsupportedError(
                f"subscriptions may have at most {SIZE_MAX} bytes for a connection and {NODE_SIZE_MAX} for a node,"
                f" counting {SUBSCRIPTION_COST} more for each: end some, or use another node"
            )
        return size

    def _compile(self, subscriber: _Subscriber, added: list[bytes]) -> dict[bytes, Glob]:
        """Return the matchers that the node lacks for further patterns of a subscriber. Raises CommandError."""
        missing = [name for name in added if name not in self._matchers]
        if len(subscriber.patterns) + len(added) > PATTERNS_MAX:
            raise UnsupportedError(f"a connection may have at most {PATTERNS_MAX} patterns: subscribe to channels")
        if len(self._matchers) + len(missing) > NODE_PATTERNS_MAX:
            raise UnsupportedError(
                f"a node may have at most {NODE_PATTERNS_MAX} different patterns: subscribe to channels"
            )
        return {name: glob(name) for name in missing}

    def unsubscribe(self, connection: RespConnection, names: list[bytes], *, pattern: bool) -> tuple[Confirmation, ...]:
        """End subscriptions, or without *names* all of that kind. Return the replies."""
        subscriber = self._subscribers.get(connection) or _Subscriber()
        own = subscriber.patterns if pattern else subscriber.channels
        index = self._patterns if pattern else self._channels
        kind = b"punsubscribe" if pattern else b"unsubscribe"
        replies: list[Confirmation] = []
        for name in names or list(own):
            if name in own:
                del own[name]
                del index[name][connection]
                connection.subscriptions -= 1
                subscriber.size -= len(name) + SUBSCRIPTION_COST
                self._size -= len(name) + SUBSCRIPTION_COST
                if not index[name]:
                    del index[name]
                    if pattern:
                        del self._matchers[name]
            replies.append([kind, name, connection.subscriptions])
        if not connection.subscriptions:
            self._subscribers.pop(connection, None)
        return tuple(replies) or ([kind, None, connection.subscriptions],)

    def forget(self, connection: RespConnection) -> None:
        """A connection has ended."""
        if connection.subscriptions:
            self.unsubscribe(connection, [], pattern=False)
            self.unsubscribe(connection, [], pattern=True)

    def close_all(self) -> None:
        """Disconnect all subscribers."""
        for connection in self._subscribers:
            connection.close()

    def close_if(self, has_ended: Callable[[Pass], bool]) -> None:
        """Disconnect the subscribers that subscribed with a token that has since expired or was revoked.

        This applies even if they have authenticated with another token in the meantime.
        """
        for connection, subscriber in self._subscribers.items():
            tokens = filter(None, chain(subscriber.channels.values(), subscriber.patterns.values()))
            if any(has_ended(token) for token, _ in groupby(tokens)):
                connection.close()

    def count_patterns(self, connection: RespConnection) -> int:
        """Return how many of a connection's subscriptions are to patterns."""
        return len(self._subscribers[connection].patterns) if connection.subscriptions else 0

    def describe(self, kind: str, prefix: bytes, names: list[bytes]) -> list[int] | list[bytes] | None:
        """Describe the subscriptions. Raises CommandError for a bad pattern.

        The *kind* ``counts`` returns how many subscribers each of the channels *names* has. ``channels`` and
        ``patterns`` return those that have subscribers, begin with *prefix* and match the pattern in *names*, if there
        is one. They return None if that exceeds `LISTED_MAX`.
        """
        if kind == "counts":
            return [len(self._channels.get(name, ())) for name in names]
        matches = glob(names[0] if names else b"*").fullmatch
        subscribed = self._patterns if kind == "patterns" else self._channels
        found = [name for name in subscribed if name.startswith(prefix) and matches(name)]
        return found if sum(map(len, found)) <= LISTED_MAX else None
