"""Commands about the node and about the commands themselves, as tools and client libraries expect them."""

from dynafast._ext.data.values import CommandError
from dynafast._ext.request.activity import SLOW_LOG_SIZE, SLOW_US
from dynafast.core.redis.census import ORDINARY
from dynafast.core.redis.connection import REDIS_VERSION
from dynafast.core.redis.patterns import glob
from dynafast.core.redis.replies import NULL_ARRAY, Reply, as_text, time_reply
from dynafast.core.redis.session import Session
from dynafast.core.redis.table import COMMANDS, LWW, NO_AUTH, PUBSUB, READ, WRITE, Command, Kind, Words, command, find
from dynafast.protocol.limits import WIRE_VERSION

MASTERS = (b"mymaster", b"dynafast")  # what SENTINEL MASTERS calls this node: the usual name first
FLAG_NAMES = {READ: "readonly", WRITE: "write", PUBSUB: "pubsub", NO_AUTH: "no_auth"}


@command("TIME", 1, LWW, kind=Kind.NODE)
def time(session: Session, _args: Words) -> Reply:
    """Return the time by which keys expire."""
    return time_reply(session.now_ms)


def _settings(session: Session) -> dict[str, str]:
    settings = {}
    for name, item in session.node.settings.items():
        value = item["value"] if isinstance(item, dict) else item
        settings[name] = " ".join(value) if isinstance(value, list) else "" if value is None else str(value)
    return {
        "appendfsync": "everysec" if settings.get("durability") == "interval" else "always",
        "appendonly": "yes",
        "databases": str(session.databases),
        "maxmemory": "0",
        "maxmemory-policy": "noeviction",
        "save": "",
        "slowlog-log-slower-than": str(SLOW_US),
        "slowlog-max-len": str(SLOW_LOG_SIZE),
        **settings,
    }


def _port(session: Session) -> str:
    return _settings(session).get(session.setting, "").rpartition(":")[2]


@command("CONFIG|GET pattern [pattern ...]", -3, LWW, kind=Kind.NODE)
def config(session: Session, args: Words) -> Reply:
    """Return settings of this node."""
    if len(args) > 20:
        raise CommandError("CONFIG GET takes 20 patterns at most")
    patterns = [glob(word.lower()) for word in args]
    settings = ((name.encode(), value.encode()) for name, value in _settings(session).items())
    return {name: value for name, value in settings if any(pattern.fullmatch(name) for pattern in patterns)}


def _sections(session: Session) -> dict[str, dict[str, object]]:
    node, cluster = session.node, session.node.cluster
    members, uptime_s = cluster.members(), (node.runner.now_ns - node.started_ns) // 10**9
    # A token with a prefix learns nothing about other keys, not even their size.
    cached, stored = (cluster.replica.hot.size, cluster.store.usage()[1]) if _sees_all(session) else (0, 0)
    role = "master" if node.failover.is_master(session.setting) else "slave"
    return {
        "Server": {
            "redis_version": REDIS_VERSION,
            "redis_mode": "standalone",
            "arch_bits": 64,
            "run_id": (cluster.own.id + cluster.own.incarnation).hex().ljust(40, "0"),
            "tcp_port": _port(session) or 0,
            "server_time_usec": session.now_ms * 1000,
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // 86400,
            "server_name": "dynafast",
            "wire_version": WIRE_VERSION,
            "node_name": cluster.own.name,
            "node_id": cluster.own.id.hex(),
        },
        "Clients": {"connected_clients": len(node.connections), "blocked_clients": 0},
        "Memory": {
            "used_memory": cached,
            "used_memory_human": f"{cached / 2**20:.2f}M",
            "maxmemory": 0,
            "maxmemory_policy": "noeviction",
        },
        "Persistence": {
            "loading": 0,
            "aof_enabled": 1,
            "appendfsync": _settings(session)["appendfsync"],
            "stored_bytes": stored,
        },
        "Stats": {
            "total_connections_received": node.accepted,
            "total_commands_processed": node.finished + sum(each.commands for each in node.connections),
            "evicted_keys": 0,
        },
        "Replication": {"role": role, "connected_slaves": 0},
        "Cluster": {
            "cluster_enabled": 0,
            "cluster_id": cluster.facts.cluster.hex(),
            "members": len(members),
            "members_alive": sum(cluster.peers[entry.id].usable or entry.id == cluster.own.id for entry in members),
            "replicas": cluster.facts.local_replicas,
            "r": cluster.facts.read_quorum,
            "w": cluster.facts.write_quorum,
        },
    }


def _sees_all(session: Session) -> bool:
    return session.connection.prefix is None


def _keyspace(session: Session) -> dict[str, object]:
    counts = session.node.census.counts() if _sees_all(session) else {}
    return {
        f"db{number}": f"keys={count.keys},expires={count.expires},avg_ttl={count.ttl_ms}"
        for number, database in enumerate(range(session.databases) if session.all_atomic else (ORDINARY, 0))
        if (count := counts.get(database))
    }


@command("INFO [section ...]", -1, LWW, kind=Kind.NODE, shape=as_text)
def info(session: Session, args: Words) -> Reply:
    """Describe this node and its cluster."""
    wanted = {word.decode(errors="replace").lower() for word in args}
    every = not wanted or wanted & {"default", "all", "everything"}
    sections = _sections(session)
    if every or "keyspace" in wanted:
        sections["Keyspace"] = _keyspace(session)
    return "\r\n".join(
        f"# {name}\r\n" + "".join(f"{key}:{value}\r\n" for key, value in lines.items())
        for name, lines in sections.items()
        if every or name.lower() in wanted
    ).encode()


# ---- as a sentinel (`dynafast.core.redis.failover`), so that clients continue at another node when one fails


@command("ROLE", 1, LWW, kind=Kind.NODE)
def replication_role(session: Session, _args: Words) -> Reply:
    """Report this node as a master, or as a replica if it has stepped down."""
    if session.node.failover.is_master(session.setting):
        return [b"master", 0, []]
    named = session.node.failover.master(session.setting)
    host, port = named.address(session.connection)
    state, offset = (b"connect", -1) if named.down else (b"connected", 0)
    return [b"slave", host, int(port), state, offset]


@command("SENTINEL|GET-MASTER-ADDR-BY-NAME name", 3, LWW, kind=Kind.NODE)
def master_address(session: Session, _args: Words) -> Reply:
    """Return the address of the master: this node, unless it has stepped down."""
    named = session.node.failover.name_master(session.setting, session.node.runner.now_ns)
    return NULL_ARRAY if named.down else named.address(session.connection)


@command("SENTINEL|MASTER name", 3, LWW, kind=Kind.NODE)
def master(session: Session, args: Words) -> Reply:
    """Describe the master."""
    named = session.node.failover.name_master(session.setting, session.node.runner.now_ns)
    host, port = named.address(session.connection)
    flags = b"s_down,o_down,master" if named.down else b"master"
    return {b"name": args[0], b"ip": host, b"port": port, b"flags": flags, b"num-other-sentinels": b"0"}


@command("SENTINEL|MASTERS", 2, LWW, kind=Kind.NODE)
def masters(session: Session, _args: Words) -> Reply:
    """Describe the master, by the names mymaster and dynafast."""
    return [master(session, [name]) for name in MASTERS]


@command("SENTINEL|REPLICAS name", 3, LWW, kind=Kind.NODE)
@command("SENTINEL|SLAVES name", 3, LWW, kind=Kind.NODE)
@command("SENTINEL|SENTINELS name", 3, LWW, kind=Kind.NODE)
def others(_session: Session, _args: Words) -> Reply:
    """Return an empty list."""
    return []


# ---- the table


def _described(row: Command) -> list[Reply]:
    flags = [name for flag, name in FLAG_NAMES.items() if row.flags & flag] + ["movablekeys"] * bool(row.keys.counted)
    keys = (0, 0, 0) if row.flags & PUBSUB else row.keys[:3]
    subcommands = [_described(sub) for sub in row.subcommands.values()]
    return [row.name.lower().replace(b" ", b"|"), row.arity, flags, *keys, [], [], [], subcommands]


def _named(names: Words) -> list[Command | None]:
    if len(names) > 2 * len(COMMANDS):
        raise CommandError(f"COMMAND takes {2 * len(COMMANDS)} names at most")
    return [COMMANDS.get(name.upper()) for name in names or COMMANDS]


@command("COMMAND|INFO [name ...]", -2, LWW, kind=Kind.NODE)
@command("COMMAND", -1, LWW, kind=Kind.NODE)
def command_info(_session: Session, args: Words) -> Reply:
    """Return arity, flags and key positions of commands."""
    return [row and _described(row) for row in _named(args)]


@command("COMMAND|COUNT", 2, LWW, kind=Kind.NODE)
def command_count(_session: Session, _args: Words) -> Reply:
    """Count the commands."""
    return len(COMMANDS)


@command("COMMAND|LIST", 2, LWW, kind=Kind.NODE)
def command_list(_session: Session, _args: Words) -> Reply:
    """Return the names of the commands."""
    return [name.lower() for name in COMMANDS]


@command("COMMAND|DOCS [name ...]", -2, LWW, kind=Kind.NODE)
def command_docs(_session: Session, args: Words) -> Reply:
    """Return the summaries of commands."""
    return {row.name.lower(): {b"summary": row.summary.encode()} for row in _named(args) if row}


@command("COMMAND|GETKEYS name arg [arg ...]", -4, LWW, kind=Kind.NODE)
def command_keys(_session: Session, args: Words) -> Reply:
    """Return the keys that a command names."""
    row = find(args)
    keys = [] if row.flags & PUBSUB else row.keys_in(args)
    if not keys:
        raise CommandError("The command has no key arguments")
    return keys
