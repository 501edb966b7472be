"""Settings of a node and of its cluster: their names, allowed values and defaults, and where each value comes from.

A value comes from the first of these sources that has one: flag, environment variable (``DYNAFAST_`` and the name of
the setting in capitals), TOML file, default. `Settings` keeps the source for ``dynafast status --config``. A bad value
raises `ConfigError`, which names the setting, the allowed values and the value given.

May not: read any file but the TOML file that it is told to read.
"""

import json
import os
import re
import unicodedata
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple, cast

from dynafast.errors import ConfigError
from dynafast.protocol import DEFAULT_ZONE, LABEL_MAX, PARTITIONS_MAX_COUNT, is_label
from dynafast.protocol.address import DEFAULT_ADDRESS, Address, parse_address, split_addresses
from dynafast.protocol.limits import (
    MEMORY_DEFAULT_MIB,
    MEMORY_MIN_MIB,
    REGIONS_MAX_COUNT,
    REPLICAS_MAX_COUNT,
    SEATS_MAX_COUNT,
    WEIGHT_MAX,
)
from dynafast.text.hosts import overlap_of_regions
from dynafast.text.wording import parse_duration

DEFAULT_PORT = DEFAULT_ADDRESS.port
DURABILITIES = ("group", "interval")
SOCKETS = ("auto", "reactor", "streams")
IF_REMOVED = ("fail", "halt", "idle")
CACHE_MAX_MIB = 1024 * 1024
WORKERS_MAX_COUNT = 256

_YEAR_S = 365 * 86_400
_WILDCARDS = frozenset({"0.0.0.0", "::", "0::0"})  # noqa: S104 - only compared with

Plain = str | int | list[str] | None


def default_name(hostname: str, port: int) -> str:
    """Return the default name of a node: the name of the machine and the port that the node listens on."""
    machine = re.sub(r"[^A-Za-z0-9._-]+", "-", hostname.partition(".")[0]) or "node"
    return f"{machine[: LABEL_MAX - 6]}-{port}"


def _integer(setting: str, value: object, low: int, high: int) -> int:
    if isinstance(value, str) and re.fullmatch(r"\s*[+-]?[0-9]{1,18}\s*", value):
        value = int(value)
    # To Python a bool is an int. To a user, "true" is no number.
    if not isinstance(value, int) or isinstance(value, bool) or not low <= value <= high:
        raise ConfigError(f"{setting} must be an integer in {low}..{high}, got {value!r}")
    return value


def _partitions(setting: str, value: object) -> int:
    count = _integer(setting, value, 1, PARTITIONS_MAX_COUNT)
    if count & (count - 1):
        raise ConfigError(f"{setting} must be a power of two in 1..{PARTITIONS_MAX_COUNT}, got {count}")
    return count


def _cache(setting: str, value: object) -> int:
    return _integer(setting, value, 0, CACHE_MAX_MIB)


def _memory(setting: str, value: object) -> int:
    return _integer(setting, value, MEMORY_MIN_MIB, 2 * CACHE_MAX_MIB)


def duration_s(text: str) -> int:
    """Return the seconds of a duration such as ``24h``, which `check_duration` has checked."""
    return round(parse_duration(text) or 0)


def check_duration(setting: str, value: object) -> str:
    """Return *value* as text if it is a duration such as ``24h``, or a number of seconds. Raises ConfigError."""
    if not 1 <= (parse_duration(str(value)) or 0) <= _YEAR_S:
        raise ConfigError(f"{setting} must be a duration from 1s to 365d, such as 30m, 24h or 7d, got {value!r}")
    return str(value)


def _feed_size(setting: str, value: object) -> int:
    return _integer(setting, value, 1, CACHE_MAX_MIB)


def _percent(setting: str, value: object) -> int:
    return _integer(setting, value, 1, 100)


def _replicas(setting: str, value: object) -> int:
    return _integer(setting, value, 1, REPLICAS_MAX_COUNT)


def _weight(setting: str, value: object) -> int:
    return _integer(setting, value, 1, WEIGHT_MAX)


def _workers(setting: str, value: object) -> int | Literal["auto"]:
    if value == "auto":
        return "auto"
    try:
        return _integer(setting, value, 1, WORKERS_MAX_COUNT)
    except ConfigError:
        raise ConfigError(f"{setting} must be auto or an integer in 1..{WORKERS_MAX_COUNT}, got {value!r}") from None


def _label(setting: str, value: object) -> str:
    if not is_label(value):
        raise ConfigError(
            f"{setting} must be 1 to {LABEL_MAX} letters, digits, dots, dashes or underscores, got {value!r}"
        )
    return value


def _regions(setting: str, value: object) -> str:
    names = value if isinstance(value, list) else [name.strip() for name in str(value).split(",")]
    if not 2 <= len(names) <= REGIONS_MAX_COUNT or not all(map(is_label, names)):
        raise ConfigError(f"{setting} must be 2 to {REGIONS_MAX_COUNT} names with commas, such as eu,us, got {value!r}")
    if (overlap := overlap_of_regions(names)) is not None:
        raise ConfigError(f"{overlap}: rename one of the {setting}")
    return ",".join(names)


def _one_of(known: tuple[str, ...]) -> Callable[[str, object], str]:
    def parse(setting: str, value: object) -> str:
        if not isinstance(value, str) or value not in known:
            raise ConfigError(f"{setting} must be one of {', '.join(known)}, got {value!r}")
        return value

    return parse


def _folder(setting: str, value: object) -> Path:
    if not isinstance(value, str | Path) or not str(value) or "\0" in str(value):
        raise ConfigError(f"{setting} must be the path of a directory, got {value!r}")
    return Path(value)


def _address(setting: str, value: object, port_min: int = 1) -> Address:
    if isinstance(value, Address):
        value = str(value)
    if not isinstance(value, str):
        raise ConfigError(f"{setting} must be HOST:PORT, or [ADDRESS]:PORT for IPv6, got {value!r}")
    return parse_address(value, setting=setting, port_min=port_min)


def _yes_or_no(setting: str, value: object) -> bool:
    if isinstance(value, bool):
        return value
    if value in ("yes", "no"):
        return value == "yes"
    raise ConfigError(f"{setting} must be yes or no, got {value!r}")


def _open_address(setting: str, value: object) -> Address:
    return _address(setting, value, port_min=0)


def _addresses(setting: str, value: object) -> tuple[Address, ...]:
    if isinstance(value, str):
        value = [value] if value.replace(",", "").strip() else []
    if not isinstance(value, list | tuple):
        raise ConfigError(f"{setting} must be a list of HOST:PORT, got {value!r}")
    lists = (split_addresses(item) if isinstance(item, str) else [item] for item in value)
    return tuple(_address(setting, item) for items in lists for item in items)


class Option(NamedTuple):
    """One setting: the only check of its values, and what ``--help``, ``status --config`` and the reference tell of it.

    Attributes:
        parse: returns the value, or raises `ConfigError`. It accepts text, a value from a TOML file, and a value that
            is parsed already.
        form: what a value looks like.
        meaning: one or more sentences.
        default: words for a default that is no fixed value; "": `default_of` knows it.
    """

    parse: Callable[[str, object], Any]
    form: str
    meaning: str
    default: str = ""


OPTIONS = {
    "data": Option(_folder, "DIR", "Data directory; created if it does not exist.", "none (required)"),
    "listen": Option(_open_address, "HOST:PORT", "Address to listen on; port 0: any free port."),
    "redis": Option(
        _open_address,
        "HOST:PORT",
        "Address for Redis clients, with 16 atomic databases; port 0: any free port.",
        "none",
    ),
    "resp": Option(
        _open_address,
        "HOST:PORT",
        "Address for Redis clients, with last-write-wins in database 0; port 0: any free port.",
        "none",
    ),
    "redis_key_by_key": Option(
        _yes_or_no,
        "yes|no",
        "Accept MULTI, MSET and set operations across keys, and run them key by key, which is not atomic.",
    ),
    "health": Option(
        _address, "HOST:PORT", "Address for HTTP probes, /live and /ready, which need no TLS or token.", "none"
    ),
    "if_removed": Option(
        _one_of(IF_REMOVED),
        "|".join(IF_REMOVED),
        "What a removed node does: exit with status 4, exit with status 78 (for systemd), or idle (for containers).",
    ),
    "workers": Option(
        _workers,
        "N|auto",
        "Run N nodes, with data in DIR/0, DIR/1, ... and on consecutive ports; auto: one node per core.",
        "one node, with its data in DIR",
    ),
    "join": Option(_addresses, "HOST:PORT", "A seed node of the cluster to join or rediscover; repeatable.", "none"),
    "replace": Option(_label, "NAME", "With --join: replace the dead node or host NAME, under the same name.", "none"),
    "name": Option(_label, "NAME", "Name of the node.", "the machine's name and the port"),
    "weight": Option(_weight, "INTEGER", "Share of the data, relative to other nodes."),
    "zone": Option(_label, "NAME", "Zone of the node: replicas are spread over zones."),
    "host": Option(_label, "NAME", "Machine label: nodes that share it count as one replica.", "the node's name"),
    "advertise": Option(_open_address, "HOST:PORT", "Address that other nodes and clients connect to.", "as --listen"),
    "durability": Option(
        _one_of(DURABILITIES),
        "|".join(DURABILITIES),
        "group: acknowledge after an fsync; interval: acknowledge at once, fsync every second.",
    ),
    "memory": Option(
        _memory,
        "MIB",
        "Memory budget of each node for record cache, block cache and memtables, in MiB.",
        f"{MEMORY_DEFAULT_MIB}, or less under a cgroup limit",
    ),
    "cache": Option(
        _cache,
        "MIB",
        "Size of the record cache, in MiB; without --memory, the budget adapts.",
        "half of --memory, or more on a small store",
    ),
    "background_limit": Option(
        _percent, "PERCENT", "Largest share of the node's time for streaming, repair and scans, even when it is idle."
    ),
    "feed": Option(
        check_duration, "DURATION", "Keep a log for the change feed, with this retention, such as 24h.", "no feed"
    ),
    "feed_size": Option(_feed_size, "MIB", "Largest size of each node's log for the change feed, in MiB."),
    "sockets": Option(
        _one_of(SOCKETS),
        "|".join(SOCKETS),
        "Network I/O. The reactor is faster but Linux-only; auto: the fastest available.",
    ),
    "certs": Option(
        _folder,
        "DIR",
        "Certificate directory, from dynafast certs node: enables TLS and tokens.",
        "no access control",
    ),
    "trusted_network": Option(
        _yes_or_no, "yes|no", "Give full access to anyone who reaches the node; with --certs, also without a token."
    ),
    "partitions": Option(_partitions, "Q", "For a new cluster: number of partitions, a power of two."),
    "replicas": Option(_replicas, "N", "For a new cluster: replicas of each key."),
    "regions": Option(_regions, "NAME,...", "For a new cluster: regions, each with its own N, R and W.", "none"),
    "primary": Option(_label, "NAME", "For a new cluster: the region in which atomic keys vote.", "all regions vote"),
    "r": Option(_replicas, "R", "For a new cluster: replicas that must respond to a get.", "a majority"),
    "w": Option(_replicas, "W", "For a new cluster: replicas that must store a put.", "a majority"),
}
SETTINGS = tuple(OPTIONS)


def _check_fields(config: NodeConfig | ClusterConfig | ClusterWish) -> None:
    """Raise `ConfigError` unless each field that is set has a valid, parsed value."""
    for field in fields(config):
        value = getattr(config, field.name)
        if value is not None and OPTIONS[field.name].parse(field.name, value) != value:
            raise ConfigError(f"{field.name} must be parsed before it is set, got {value!r}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """Settings that all nodes of a cluster share, fixed when it is created. A bad value raises `ConfigError`."""

    partitions: int = 1024  # Q, a power of two; low: the load is shared coarsely; high: more Merkle trees and gossip
    replicas: int = 3  # N: distinct hosts that store each key
    r: int | None = None  # R: replicas that must answer a get; None: a majority of N
    w: int | None = None  # W: replicas that must store a put; None: a majority of N
    regions: str | None = None  # their names, with commas; N, R and W then apply to each
    primary: str | None = None  # the one of them whose replicas vote on atomic keys; None: all do

    def __post_init__(self) -> None:
        _check_fields(self)
        if self.replicas > (most := SEATS_MAX_COUNT // max(1, len(self.region_names))):
            raise ConfigError(f"replicas must be in 1..{most} with the regions {self.regions}, got {self.replicas}")
        if self.primary not in (None, *self.region_names):
            raise ConfigError(f"primary must be one of the regions, as in --regions {self.primary},NAME")
        for setting, value in (("r", self.r), ("w", self.w)):
            if value is not None and value > self.replicas:
                raise ConfigError(f"{setting} must be in 1..{self.replicas} (replicas), got {value}")

    @property
    def region_names(self) -> tuple[str, ...]:
        """The names of the regions; none in a cluster without regions."""
        return tuple(self.regions.split(",")) if self.regions else ()

    @property
    def read_quorum(self) -> int:
        """R: replicas that must answer a get, unless the request names another number."""
        return self.replicas // 2 + 1 if self.r is None else self.r

    @property
    def write_quorum(self) -> int:
        """W: replicas that must store a put, unless the request names another number."""
        return self.replicas // 2 + 1 if self.w is None else self.w


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterWish:
    """The cluster settings that the user gave; None where the user gave none.

    They set up a new cluster. An existing cluster is only compared with them, and never changed.
    """

    partitions: int | None = None
    replicas: int | None = None
    r: int | None = None
    w: int | None = None
    regions: str | None = None
    primary: str | None = None

    def __post_init__(self) -> None:
        _check_fields(self)

    def create(self) -> ClusterConfig:
        """Return the settings of a new cluster. Raises `ConfigError` if r or w is larger than replicas."""
        asked = {field.name: getattr(self, field.name) for field in fields(self)}
        return ClusterConfig(**{name: value for name, value in asked.items() if value is not None})

    def difference(self, cluster: ClusterConfig) -> str | None:
        """Return a sentence about the first setting that *cluster* has otherwise than the user gave it, else None."""
        for setting, value in _in_force(cluster).items():
            asked = getattr(self, setting)
            if asked is not None and asked != value:
                return f"{setting} is fixed at {value or 'none'} in this cluster, got {asked}: leave it out"
        return None


def default_of(setting: str) -> str:
    """Return the default of a setting, in words."""
    defaults = {field.name: field.default for config in (NodeConfig, ClusterConfig) for field in fields(config)}
    default = defaults[setting]
    return OPTIONS[setting].default or ("no" if default is False else str(default))


def _in_force(cluster: ClusterConfig) -> dict[str, int | str | None]:
    return {
        "partitions": cluster.partitions,
        "replicas": cluster.replicas,
        "r": cluster.read_quorum,
        "w": cluster.write_quorum,
        "regions": cluster.regions,
        "primary": cluster.primary,
    }


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """Settings that may differ from node to node. A bad value raises `ConfigError`.

    ``name``, ``host`` and ``advertise`` are None if the user did not give them, since their defaults are known only
    later. The folder may remember a name, else `default_name` makes one from the port. The default of ``host`` is the
    name. The port to advertise may be known only once the node listens (`advertised`).
    """

    data: Path
    listen: Address = DEFAULT_ADDRESS  # port 0: any free port
    resp: Address | None = None  # for Redis clients, with a last-write-wins database 0; port 0: any free port
    redis: Address | None = None  # for Redis clients, with atomic databases only
    redis_key_by_key: bool = False  # whether both ports run what Redis would run atomically across keys
    health: Address | None = None  # for liveness and readiness probes
    workers: int | Literal["auto"] | None = None  # processes, each a node; auto: one per processor; None: one node
    join: tuple[Address, ...] = ()  # members of the cluster to enter, or to find again
    replace: str | None = None  # a dead member or host that this new node replaces; also the default of its name
    name: str | None = None
    weight: int = 1  # share of the data, relative to the other nodes
    zone: str = DEFAULT_ZONE
    host: str | None = None  # nodes with the same host count as one replica
    advertise: Address | None = None  # the address that others connect to; port 0: the port of ``listen``
    durability: Literal["group", "interval"] = "group"
    memory: int | None = None  # MiB for caches and memtables; None: see `dynafast.storage.budget`
    cache: int | None = None  # MiB of that for the record cache
    background_limit: int = 100  # percent of the event loop's time; low: slow joins and repairs
    feed: str | None = None  # the retention of the change feed's log, for `duration_s`; None: no log
    feed_size: int = 1024  # MiB of that log; beyond it, the oldest entries go early
    sockets: Literal["auto", "reactor", "streams"] = "auto"  # auto: the reactor on Linux, else streams
    certs: Path | None = None  # the directory from ``dynafast certs node``; None: no encryption, no access control
    trusted_network: bool = False  # whether callers without credentials have all rights, from other machines too
    if_removed: Literal["fail", "halt", "idle"] = "fail"

    def __post_init__(self) -> None:
        _check_fields(self)
        if self.advertise is not None and self.advertise.host in _WILDCARDS:
            raise ConfigError(f"advertise must be an address others can connect to, got {str(self.advertise)!r}")
        if self.advertise is None and self.listen.host in _WILDCARDS:
            raise ConfigError(
                f"advertise must be given when listen is {str(self.listen)!r}: other nodes cannot connect to that"
            )
        if self.memory is not None and self.cache is not None and self.cache > self.memory - MEMORY_MIN_MIB // 2:
            raise ConfigError(
                f"cache must leave {MEMORY_MIN_MIB // 2} MiB of memory ({self.memory}) to RocksDB, got {self.cache}: "
                "raise memory, or leave it out"
            )

    def advertised(self, port: int) -> Address:
        """Return the address to tell other nodes and clients, for a node that listens on *port*."""
        given = self.advertise or self.listen
        return Address(given.host, port if self.advertise is None else given.port or port)


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The value of a setting and where it came from, as ``dynafast status --config`` shows them."""

    value: Plain
    source: Literal["default", "flag", "env", "file", "cluster"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """All settings that ``dynafast serve`` was given.

    ``sources`` has an entry for every name in `SETTINGS`.
    """

    node: NodeConfig
    cluster: ClusterWish
    sources: Mapping[str, Setting]

    def effective(self, cluster: ClusterConfig, *, name: str, host: str, advertise: Address) -> dict[str, Setting]:
        """Return every setting with the value that is in force on a running node.

        The arguments are what the node has and the user may have left open.
        """
        shown = dict(self.sources)
        for setting, value in _in_force(cluster).items():
            if shown[setting].source == "default":
                shown[setting] = Setting(value=value, source="cluster")
        for setting, chosen in (("name", name), ("host", host), ("advertise", str(advertise))):
            shown[setting] = Setting(value=chosen, source=shown[setting].source)
        return shown

    def for_worker(
        self,
        index: int,
        *,
        name: str,
        host: str,
        seeds: tuple[Address, ...] = (),
        listen_port: int = 0,
        resp_port: int = 0,
        redis_port: int = 0,
        count: int | None = None,
        replaced: str | None = None,
    ) -> Settings:
        """Return the settings of one worker of ``serve --workers``, with a folder, ports and a name of its own.

        Args:
            index: the number of the worker, from 0.
            name: the common part of the workers' names; this one is called NAME-INDEX.
            host: the host label, the same for all workers.
            seeds: addresses of other workers through which this one may enter the cluster.
            listen_port: the port to use if ``listen`` has port 0; 0: any free port.
            resp_port: the same for ``resp``.
            redis_port: the same for ``redis``.
            count: the number of workers, which share a memory limit; None: as given.
            replaced: what the worker replaces if it has no data: the node of its own name, or else a host.

        Raises:
            ConfigError: a port would be above 65535, or the name would be too long.
        """
        node = self.node
        changes: dict[str, Any] = {
            "data": node.data / str(index),
            "listen": _nth("listen", node.listen, index, listen_port),
            "join": (*seeds, *node.join),
            "name": f"{name}-{index}",
            "host": host,
            "replace": replaced,
        }
        if count is not None:
            changes["workers"] = count
        if node.resp is not None:
            changes["resp"] = _nth("resp", node.resp, index, resp_port)
        if node.redis is not None:
            changes["redis"] = _nth("redis", node.redis, index, redis_port)
        if node.health is not None:
            changes["health"] = _nth("health", node.health, index, 0)
        if node.advertise is not None:
            changes["advertise"] = _nth("advertise", node.advertise, index, 0)
        shown = {
            name: Setting(value=_plain(value), source=self.sources[name].source) for name, value in changes.items()
        }
        return Settings(node=replace(node, **changes), cluster=self.cluster, sources={**self.sources, **shown})

    def to_json(self) -> str:
        """Return all settings as one line of JSON, for another process."""
        return json.dumps({name: [item.value, item.source] for name, item in self.sources.items()})

    @classmethod
    def from_json(cls, text: str) -> Settings:
        """Return the settings that `to_json` wrote."""
        sources = {name: Setting(value=value, source=source) for name, (value, source) in json.loads(text).items()}
        values = {
            name: OPTIONS[name].parse(name, item.value) for name, item in sources.items() if item.value is not None
        }
        return _settings(values, sources)


def _nth(setting: str, first: Address, index: int, otherwise: int) -> Address:
    """Return *first* with a port that is larger by *index*; or, if *first* has port 0, with the port *otherwise*."""
    if first.port == 0:
        return Address(first.host, otherwise)
    if first.port + index > 65_535:
        raise ConfigError(
            f"{setting} must leave ports for all workers, and worker {index} would need {first.port + index}, "
            f"got {str(first)!r}"
        )
    return Address(first.host, first.port + index)


def _settings(values: Mapping[str, Any], sources: Mapping[str, Setting]) -> Settings:
    wishes = {field.name for field in fields(ClusterWish)}
    return Settings(
        node=NodeConfig(**{name: value for name, value in values.items() if name not in wishes}),
        cluster=ClusterWish(**{name: value for name, value in values.items() if name in wishes}),
        sources=sources,
    )


def _plain(value: object) -> Plain:
    if isinstance(value, Path | Address):
        return str(value)
    if isinstance(value, tuple):
        return [str(item) for item in value]
    return cast(Plain, value)


def _lookalike(text: str, error: str) -> str:
    """Name the character at which parsing has failed, unless it is ASCII. It may look like a space or a quote."""
    place = re.search(r"line (\d+), column (\d+)\)$", error)
    letter = text.split("\n")[int(place[1]) - 1][int(place[2]) - 1 :][:1] if place else ""
    if letter.isascii():
        return ""
    name = unicodedata.name(letter, "unnamed character").lower()
    return f". The character there is U+{ord(letter):04X} ({name}): delete it, or retype it in ASCII"


def read_file(path: Path) -> dict[str, object]:
    """Return the settings in the TOML file *path* by name, as they stand there.

    Raises:
        ConfigError: the file cannot be read, is not TOML, or has a key that is no setting.
    """
    import tomllib  # here: most nodes have no config file and need no parser

    try:
        text = path.read_bytes().decode("utf-8-sig")
        found = tomllib.loads(text)
    except OSError as error:
        raise ConfigError(f"config file {path} cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise ConfigError(f"config file {path} has another encoding than UTF-8: save it as UTF-8") from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"config file {path} is not valid TOML: {error}{_lookalike(text, str(error))}") from error
    unknown = sorted(set(found) - set(SETTINGS))
    if unknown:
        raise ConfigError(
            f"config file {path} has an unknown key {unknown[0]!r}; the valid keys are {', '.join(SETTINGS)}"
        )
    return found


def load(flags: Mapping[str, object], *, environ: Mapping[str, str], file: Path | None = None) -> Settings:
    """Return the settings of a node from all their sources.

    Args:
        flags: the value of each flag by the name of its setting; None or empty if the flag was not given.
        environ: the environment variables; an empty one counts as unset. If *file* is None, ``DYNAFAST_CONFIG`` names
            the TOML file.
        file: the TOML file, if any.

    Raises:
        ConfigError: a value is bad (the message says where it came from), ``data`` is not given, or the file cannot be
            used.
    """
    if file is None and environ.get("DYNAFAST_CONFIG"):
        file = Path(environ["DYNAFAST_CONFIG"])
    in_file = {} if file is None else read_file(Path(os.path.expanduser(file)))
    values: dict[str, Any] = {}
    sources: dict[str, Setting] = {}
    defaults = {field.name: field.default for field in fields(NodeConfig)}
    for name, option in OPTIONS.items():
        variable = f"DYNAFAST_{name.upper()}"
        given: object
        source: Literal["default", "flag", "env", "file"]
        if flags.get(name) not in (None, (), []):
            given, source, place = flags[name], "flag", f"--{name.replace('_', '-')}"
        elif environ.get(variable):
            given, source, place = environ[variable], "env", variable
        elif name in in_file:
            given, source, place = in_file[name], "file", str(file)
        else:
            sources[name] = Setting(value=_plain(defaults.get(name)), source="default")
            continue
        try:
            values[name] = option.parse(name, given)
        except ConfigError as error:
            raise ConfigError(f"{error} (from {place})") from None
        if isinstance(values[name], Path):
            values[name] = Path(os.path.expanduser(str(given)))
        sources[name] = Setting(value=_plain(values[name]), source=source)
    if "data" not in values:
        raise ConfigError("data must be given: --data DIR, DYNAFAST_DATA, or data in the config file")
    return _settings(values, sources)
