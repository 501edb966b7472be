"""A schedule as data, and as the text that ``--replay`` takes.

Nodes are numbered in the key's preference order, and clients are capital letters. docs/internals/debugging.md has a
table of the steps. A step that is impossible does nothing, so any part of a schedule is a schedule too.
"""

import re
from typing import Any, NamedTuple, Self

from dynafast.errors import ConfigError

REPLICAS = 3
AHEAD_MS = 7_200_000
BEHIND_MS = 30_000
LAST_READER = "Z"
LAST_LWW_READER = "z"
BLIND_KINDS = ("put", "overwrite", "put-twice")
READING_KINDS = ("get", "replace", "update", "remove", "delete", "touch")
REDIS_COMMANDS = ("get", "set", "del")
REDIS_KINDS = tuple(f"redis-{command}" for command in REDIS_COMMANDS)
ATOMIC_REDIS_KINDS = ("redis-read", "redis-put", "redis-take", "redis-add", "redis-lock")
ATOMIC_KINDS = ("atomic-get", "atomic-put", "atomic-swap", "atomic-delete", "atomic-add", "atomic-lock")

_EVENT = re.compile(
    r"[A-Z0-8][>~][A-Z0-8](\.\d+)?|(?:drop|hedge):[A-Z]|(suspect|skip|trust|reset|repair|sweep):([0-8])(?!\3)[0-8]"
    r"|flood:[0-2]|wait:\d{1,5}|gc",
    re.ASCII,
)


class Shape(NamedTuple):
    """The numbers of nodes and of regions, and whether the first region is the primary."""

    nodes: int
    regions: int = 0
    primary: bool = False


class Setup(NamedTuple):
    """What is decided before the first step."""

    ids: int = 0  # the seed of write ids and actors, which break ties
    fallback: bool = False  # there is a fourth node, which is not a replica
    regions: int = 0  # each has three replicas, which are numbered after those of the one before; 0: there are none
    primary: bool = False  # only the replicas of the first region vote
    item: bool = False
    atomic: bool = False
    past: bool = False  # the key was already deleted more often than it can remember
    busy: bool = False  # the atomic key has just changed so often that it is busy; it has a value
    leader: int = 0  # the node that has coordinated those earlier writes
    twins: bool = False  # all values of the Python client are equal
    lww: bool = False  # calls of the kind get, and one more at the end, have that resolver
    skew: tuple[int, ...] = (0, 0, 0, 0)  # how many milliseconds each node's clock is ahead
    step_us: int = 1000  # the time that a step takes
    timeout_s: int = 2  # of each call
    rest_s: int = 0  # how old garbage must be for GC; the epoch then lags as much

    @property
    def nodes(self) -> int:
        """The number of nodes."""
        return self.replicas + self.fallback

    @property
    def replicas(self) -> int:
        """The number of nodes that are replicas, in all regions."""
        return REPLICAS * max(1, self.regions)

    @property
    def shape(self) -> Shape:
        """Trials with the same shape can share a cluster."""
        return Shape(self.nodes, self.regions, self.primary)

    def region_of(self, via: tuple[int, ...]) -> int:
        """Return the region of a client whose ring begins with these nodes."""
        return via[0] % self.nodes // REPLICAS if self.regions and via else 0

    def nodes_of(self, via: tuple[int, ...]) -> range:
        """Return all nodes that such a client uses."""
        first = REPLICAS * self.region_of(via)
        return range(first, first + REPLICAS) if self.regions else range(self.nodes)


class Begin(NamedTuple):
    """The step in which a client begins its call."""

    client: str
    kind: str
    via: tuple[int, ...] = ()  # the nodes that come first in the client's ring, which is then out of date
    clock: int = 0  # the node from which the client has its time
    r: int = 2
    ttl_ms: int = 0
    rankless: bool = False  # the client sends no rank and no read for update, as the protocol allows
    ahead: bool = False  # its writes are ranked `AHEAD_MS` in the future, as a node with a wrong clock would ask
    behind: bool = False  # the client's time lags by `BEHIND_MS`, as if it had missed a step of the cluster's time
    away_ms: int = 0  # the client's time lags by so much, because that is how long responses have taken to reach it
    then: tuple[str, ...] = ()  # the Redis commands that follow the first one in its pipeline
    resumes: int = 0  # the number of an earlier call, which has ended, and whose client makes this one too

    @property
    def caller(self) -> str:
        """The letter of the first call of its client."""
        return chr(ord("A") + self.resumes - 1) if self.resumes else self.client

    @property
    def is_redis(self) -> bool:
        """Whether it goes to the Redis port."""
        return self.kind.startswith("redis-")

    def __str__(self) -> str:
        return ",".join([f"{self.client}:{self.kind}", *_options(self)])


Step = Begin | str


class Schedule(NamedTuple):
    """All that is needed to repeat a trial."""

    setup: Setup
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        return " ".join([",".join(["key", *_options(self.setup)]), *map(str, self.steps)])

    @classmethod
    def parse(cls, text: str) -> Self:
        """Return the schedule that `str` has made *text* of. Raises ConfigError."""
        word, *words = text.split() or [""]
        steps: list[Step] = []
        try:
            setup = _parse_setup(word)
            for word in words:
                steps.append(_checked_event(word, setup) if _EVENT.fullmatch(word) else _parse_begin(word, setup))
        except ValueError as error:
            raise ConfigError(f"invalid schedule at {word!r}: {error}") from None
        return cls(setup, tuple(steps))


def number_of(client: str) -> int:
    """Return the number of a call: that of ``A`` is 1."""
    return ord(client) - ord("A") + 1


def _options(fields: Setup | Begin) -> list[str]:
    """Return a word for each field that differs from its default."""
    words = []
    for name, default in fields._field_defaults.items():
        value = getattr(fields, name)
        if value != default:
            text = "/".join(map(str, value)) if isinstance(value, tuple) else value
            words.append(name if value is True else f"{name}={text}")
    return words


def _parse_options(words: list[str], defaults: dict[str, Any]) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for word in words:
        name, _, text = word.partition("=")
        if name not in defaults:
            raise ValueError(f"the options are {', '.join(defaults)}")
        if isinstance(defaults[name], bool):
            if text:
                raise ValueError(f"{name} takes no value")
            options[name] = True
        elif name == "then":
            options[name] = tuple(text.split("/"))
            if not set(options[name]) <= set(REDIS_COMMANDS):
                raise ValueError(f"the commands of a pipeline are {', '.join(REDIS_COMMANDS)}")
        elif not re.fullmatch(r"\d+(/\d+)*", text):
            raise ValueError(f"{name} needs a number")
        else:
            options[name] = tuple(map(int, text.split("/"))) if isinstance(defaults[name], tuple) else int(text)
    return options


def _parse_setup(word: str) -> Setup:
    head, *options = word.split(",")
    if head != "key":
        raise ValueError("a schedule begins with the word key")
    setup = Setup(**_parse_options(options, Setup._field_defaults))
    if setup.regions not in (0, 2, 3) or (setup.regions and setup.fallback):
        raise ValueError("regions must be 2 or 3, and excludes fallback")
    if setup.primary and not setup.regions:
        raise ValueError("primary needs regions")
    if setup.skew == Setup().skew:
        setup = setup._replace(skew=(0,) * max(setup.nodes, len(setup.skew)))
    if len(setup.skew) < setup.nodes:
        raise ValueError("skew needs a number for each node")
    if setup.leader >= REPLICAS:
        raise ValueError(f"the leader is one of the replicas 0 to {REPLICAS - 1}")
    return setup


def _checked_event(word: str, setup: Setup) -> str:
    most = max(setup.nodes - 1, REPLICAS)  # events of the fallback are allowed without one
    nodes = "" if word.startswith("wait:") else word.partition(".")[0]
    if any(int(digit) > most for digit in re.findall(r"\d", nodes)):
        raise ValueError(f"the nodes are 0 to {most}")
    return word


def _parse_begin(word: str, setup: Setup) -> Begin:
    head, *options = word.split(",")
    client, _, kind = head.partition(":")
    if not re.fullmatch("[A-X]", client):
        raise ValueError("there is no such step")
    if kind not in kinds_for(setup):
        raise ValueError(f"the calls on this key are {', '.join(kinds_for(setup))}")
    return Begin(client, kind, **_parse_options(options, Begin._field_defaults))


def kinds_for(setup: Setup) -> tuple[str, ...]:
    """Return the kinds of call that the key of *setup* takes."""
    if setup.atomic:
        return ATOMIC_KINDS + (() if setup.item else ATOMIC_REDIS_KINDS)
    return BLIND_KINDS + READING_KINDS + (() if setup.item else REDIS_KINDS)
