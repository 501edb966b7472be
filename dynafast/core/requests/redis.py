"""Answers the commands of redis clients that are about the node or the connection, not about keys (docs/resp.md).

May not: touch keys. ``_ext/wire/resp.pyx`` passes the commands on keys to the request path. For those that take several
steps it asks the module `database` what to do.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol

from dynafast._ext.clock import to_ms
from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.resp import RespConnection
from dynafast.access import Level
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.state import ClusterState
from dynafast.core.members.access import Access
from dynafast.core.requests import database, rights, strings
from dynafast.core.requests.channels import Channels
from dynafast.core.requests.patterns import glob
from dynafast.core.requests.scan import cursor_at, cursor_parts
from dynafast.core.requests.strings import READS
from dynafast.errors import AccessDeniedError, BadRequestError, RefusedError, RequestError
from dynafast.limits import KEY_MAX, WIRE_VERSION
from dynafast.protocol import ATOMIC_PREFIX, Op

REDIS_VERSION = "7.0.0"  # clients may expect the commands of this version, as far as they are supported
MASTERS = (b"mymaster", b"dynafast")  # what SENTINEL MASTERS calls this node: the usual name first
SUBSCRIBING = frozenset({b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE"})
NOPROTO = "NOPROTO"  # an error code that redis defines
SHOWN = 64  # characters of a client's word that an error message repeats at most
LABEL_MAX = 256

# Command -> number of words with the command itself (negative: at least so many), flags, positions of the first and the
# last key, step from key to key, summary. The form is that of redis's COMMAND INFO.
COMMANDS: dict[str, tuple[int, tuple[str, ...], int, int, int, str]] = {
    "auth": (-2, ("loading", "fast"), 0, 0, 0, "Takes a token of the cluster as the password."),
    "client": (-2, ("loading", "fast"), 0, 0, 0, "About this connection: ID, INFO, GETNAME, SETNAME, SETINFO."),
    "command": (-1, ("loading",), 0, 0, 0, "The commands that there are: COUNT, DOCS, INFO, LIST."),
    "config": (-2, ("loading",), 0, 0, 0, "CONFIG GET: settings of this node, read only."),
    "dbsize": (1, ("readonly", "fast"), 0, 0, 0, "About how many records this node keeps."),
    "del": (-2, ("write",), 1, -1, 1, "Deletes keys; the number of those that were there."),
    "echo": (2, ("loading", "fast"), 0, 0, 0, "Answers its argument."),
    "exists": (-2, ("readonly", "fast"), 1, -1, 1, "The number of keys that are there."),
    "get": (2, ("readonly", "fast"), 1, 1, 1, "The newest version of a key."),
    "hello": (-1, ("loading", "fast"), 0, 0, 0, "Chooses version 2 or 3 of the protocol."),
    "info": (-1, ("loading",), 0, 0, 0, "About this node and its cluster."),
    "mget": (-2, ("readonly", "fast"), 1, -1, 1, "The newest versions of several keys."),
    "mset": (-3, ("write",), 1, -1, 2, "Sets several keys, each by itself."),
    "ping": (-1, ("loading", "fast"), 0, 0, 0, "Answers PONG, or its argument."),
    "psetex": (4, ("write",), 1, 1, 1, "Sets a key for so many milliseconds."),
    "pttl": (2, ("readonly", "fast"), 1, 1, 1, "Milliseconds until a key expires."),
    "quit": (-1, ("loading", "fast"), 0, 0, 0, "Closes the connection."),
    "select": (2, ("loading", "fast"), 0, 0, 0, "Chooses database 0, or 1 with atomic keys."),
    "sentinel": (-2, ("loading",), 0, 0, 0, "MASTERS and its kin: this node is the master."),
    "set": (-3, ("write",), 1, 1, 1, "Replaces what the key has; takes EX, PX, EXAT or PXAT."),
    "setex": (4, ("write",), 1, 1, 1, "Sets a key for so many seconds."),
    "strlen": (2, ("readonly", "fast"), 1, 1, 1, "Bytes of the newest version of a key."),
    "ttl": (2, ("readonly", "fast"), 1, 1, 1, "Seconds until a key expires."),
}
COMMANDS |= {
    name.decode().lower(): (arity, ("pubsub",), 0, 0, 0, told)
    for name, arity, told in (
        (b"PSUBSCRIBE", -2, "Takes the messages of all channels that match a pattern."),
        (b"PUBLISH", 3, "Sends a message to the subscribers of a channel, on all nodes."),
        (b"PUNSUBSCRIBE", -1, "Takes no more messages of patterns."),
        (b"SUBSCRIBE", -2, "Takes the messages of channels."),
        (b"UNSUBSCRIBE", -1, "Takes no more messages of channels."),
    )
}
BOTH = frozenset({*database.KEYLESS, *database.ENDS, b"UNLINK"})  # of the commands below, those that database 0 has too
COMMANDS |= {
    name.decode().lower(): (-1, ("readonly",), 0, 0, 0, "" if name in BOTH else "Only in database 1.")
    for name in sorted({*database.TRANSACTION, *database.KEYLESS, *database.SCRIPTS, b"SCRIPT"} - {b"DBSIZE"})
}
COMMANDS |= {
    name.decode().lower(): (
        -2,
        ("readonly",) if name in READS else ("write",),
        1,
        1,
        1,
        "" if name in BOTH else "Only in database 1.",
    )
    for name in sorted(strings.COMMANDS)
    if name.decode().lower() not in COMMANDS
}
# The commands of redis on other kinds of values begin with these letters.
OTHER_KINDS = re.compile(
    rb"(B?[LR]POP|[LR]PUSH|LLEN|LRANGE|LREM|LINDEX|LINSERT|LPOS|LSET|LTRIM|B?LMOVE|B?LMPOP|B?RPOPLPUSH"
    rb"|H(DEL|EXISTS|GET|INCRBY|KEYS|LEN|MGET|MSET|SCAN|SET|STRLEN|VALS)"
    rb"|S(ADD|CARD|DIFF|INTER|ISMEMBER|MEMBERS|MISMEMBER|MOVE|POP|RANDMEMBER|REM|SCAN|UNION)"
    rb"|B?Z[A-Z]+|X(ACK|ADD|AUTOCLAIM|CLAIM|DEL|GROUP|INFO|LEN|PENDING|RANGE|READ|REVRANGE|TRIM))",
    re.IGNORECASE,
)


class ScriptRunner(Protocol):
    """Runs the scripts of redis clients, outside the thread that owns the core."""

    def run(self, script: database.Run, now: int, done: Callable[[list[Any] | RequestError], None]) -> None:
        """Run a script; *now* is in Unix milliseconds. Call ``done([value, end, reply])`` later, or with an error.

        Raises:
            OverloadedError: too many scripts wait.
        """


def _text(word: bytes) -> str:
    return word.decode(errors="replace")


def _shown(word: bytes) -> str:
    return _text(word)[:SHOWN]


class Redis:
    """Answers the rare commands of redis clients for one node.

    Attributes:
        connections: the open connections of redis clients, in the order in which they came.
    """

    def __init__(
        self,
        cluster: ClusterState,
        runner: BackgroundRunner,
        settings: Mapping[str, object],
        script_runner: ScriptRunner | None,
        access: Access,
    ) -> None:
        self.connections: dict[RespConnection, None] = {}
        self._cluster = cluster
        self._runner = runner
        self._channels = runner.task(Channels)
        self._scripts = database.Scripts()
        self._script_runner = script_runner
        self._access = access
        self._given = settings
        self._answers: dict[bytes, tuple[int, int, Callable[[RespConnection, list[bytes]], Any]]] = {
            b"auth": (1, 2, self._auth),
            b"client": (1, 99, self._client),
            b"command": (0, 10_000, self._command),
            b"config": (1, 20, self._config),
            b"dbsize": (0, 0, lambda _connection, _words: cluster.store.usage()[0]),
            b"hello": (0, 99, self._hello),
            b"info": (0, 99, self._info),
            b"psubscribe": (1, 999, partial(self._subscribe, pattern=True)),
            b"publish": (2, 2, lambda _connection, words: self._channels.publish(*words)),
            b"punsubscribe": (0, 999, partial(self._channels.unsubscribe, pattern=True)),
            b"script": (1, 999, self._script),
            b"select": (1, 1, self._select),
            b"sentinel": (1, 2, self._sentinel),
            b"subscribe": (1, 999, partial(self._subscribe, pattern=False)),
            b"unsubscribe": (0, 999, partial(self._channels.unsubscribe, pattern=False)),
        }

    def dropped(self, connection: Connection) -> None:
        """A connection has ended."""
        assert isinstance(connection, RespConnection)
        self.connections.pop(connection, None)
        self._access.dropped(connection)
        self._channels.forget(connection)

    def authorize(self, connection: RespConnection, words: list[bytes]) -> None:
        """Raise AccessDeniedError unless the rights of a caller, which has not all of them, allow a command."""
        try:
            rights.check(words, connection.level, connection.prefix)
        except AccessDeniedError:
            if connection.session is not None and connection.session.queue is not None:
                connection.session.broken = True  # EXEC must not do a part of the transaction
            raise

    def command(self, connection: RespConnection, words: list[bytes]) -> Any:
        """Answer one command. A ``str`` becomes a status reply, ``bytes`` become a string. Raises RequestError."""
        name, *rest = words
        if connection.subscriptions and connection.protocol == 2 and name.upper() not in SUBSCRIBING:
            if name.upper() == b"PING" and len(rest) < 2:
                return [b"pong", *rest] if rest else [b"pong", b""]
            raise BadRequestError(
                f"'{_shown(name).lower()}' does not go with subscriptions:"
                " (P)SUBSCRIBE, (P)UNSUBSCRIBE, PING and QUIT do"
            )
        if connection.in_multi or name.upper() in (b"MULTI", b"EXEC", b"DISCARD"):
            return self._transaction(connection, name.upper())
        least, most, answer = self._answers.get(name.lower(), (0, 0, None))
        if answer is None:
            if OTHER_KINDS.fullmatch(name):
                raise BadRequestError(
                    f"'{_shown(name)}': keys have strings alone, no lists, hashes, sets or streams. So job queues"
                    " cannot work here: docs/resp.md has what does"
                )
            if _text(name).lower() in COMMANDS:
                raise BadRequestError(f"'{_shown(name)}' is for database 1, whose keys are atomic: SELECT 1")
            raise BadRequestError(f"unknown command '{_shown(name)}', see docs/resp.md for those that are supported")
        if not least <= len(rest) <= most:
            raise BadRequestError(f"wrong number of arguments for '{_text(name.lower())}' command")
        return answer(connection, rest)

    # ---- commands that take several steps

    def plan(self, connection: RespConnection, words: list[bytes]) -> database.Plan | None:
        """Begin a command; None: it takes no steps. Raises RequestError."""
        session = None
        if connection.database:
            session = connection.session = connection.session or database.Session()
        return database.plan(session, self._scripts, words)

    def step(self, connection: RespConnection, id: int, step: database.Page | database.Publish | database.Run) -> None:
        """Do a step that is not about one key. The connection gets the answer, now or later."""
        try:
            if isinstance(step, database.Publish):
                connection.go_on(id, self._channels.publish(step.channel, step.message))
            elif isinstance(step, database.Page):
                self._page(connection, id, step)
            else:
                self._run(connection, id, step)
        except RequestError as error:
            connection.fail(id, error.code, str(error), error.details)

    def _run(self, connection: RespConnection, id: int, script: database.Run) -> None:
        def done(answer: list[Any] | RequestError) -> None:
            if isinstance(answer, RequestError):
                connection.fail(id, answer.code, str(answer), answer.details)
            else:
                connection.go_on(id, answer)

        if self._script_runner is None:
            raise BadRequestError("this node runs no scripts")
        self._script_runner.run(script, to_ms(self._runner.requests.time), done)

    def _page(self, connection: RespConnection, id: int, page: database.Page) -> None:
        """List the next keys of a database."""
        answering = self._runner.answering(Op.SCAN)
        assert answering is not None
        facts, cursor = self._cluster.facts, None
        position = self._runner.random64() if page.position is None else page.position
        if position:  # go on behind all keys whose position is below
            last = (position - 1).to_bytes(8, "big") + b"\xff" * KEY_MAX
            cursor = cursor_at(facts.cluster, self._cluster.partition_of(last), last)
        answering[1](connection, id, [{"prefix": ATOMIC_PREFIX if page.atomic else b"", "cursor": cursor}])

    def listed(self, answer: dict[str, Any]) -> tuple[list[bytes], int]:
        """Return the keys in the answer to a SCAN, and the position of the next ones; 0: there are no more."""
        keys = [key.removeprefix(ATOMIC_PREFIX) for key in answer["keys"]]
        if answer["cursor"] is None:
            return keys, 0
        partition, after = cursor_parts(answer["cursor"])
        return keys, int.from_bytes(after[:8], "big") + 1 if after else (
            partition << 64
        ) // self._cluster.facts.partitions

    def _select(self, connection: RespConnection, words: list[bytes]) -> str:
        if words[0] not in (b"0", b"1"):
            raise BadRequestError("DB index is out of range: there are databases 0 and 1")
        connection.database = int(words[0])  # what the connection watches in database 1 stays watched
        return "OK"

    def _script(self, _connection: RespConnection, words: list[bytes]) -> Any:
        match [words[0].upper(), *words[1:]]:
            case [b"LOAD", source]:
                return self._scripts.add(source)
            case [b"EXISTS", *names]:
                return [int(self._scripts.find(name) is not None) for name in names]
            case [b"FLUSH", *_]:
                self._scripts.clear()
                return "OK"
        raise BadRequestError(f"SCRIPT {_shown(words[0])} is not supported: LOAD, EXISTS and FLUSH are")

    # ---- messages

    def _subscribe(self, connection: RespConnection, words: list[bytes], *, pattern: bool) -> tuple[list[Any], ...]:
        return tuple(self._channels.subscribe(connection, word, pattern=pattern) for word in words)

    def _sentinel(self, _connection: RespConnection, words: list[bytes]) -> Any:
        """Answer as a sentinel whose only master is this node, so that clients go on at the next one when it dies."""
        host = self._cluster.own.address.rpartition(":")[0]  # that of `resp` may stand for all of the machine's
        port = self._settings().get("resp", "").rpartition(":")[2]
        match words[0].upper():
            case b"MASTERS":
                return [self._master(name, host, port) for name in MASTERS]
            case b"MASTER" if len(words) == 2:
                return self._master(words[1], host, port)
            case b"GET-MASTER-ADDR-BY-NAME" if len(words) == 2:
                return [host.encode(), port.encode()]
            case b"SLAVES" | b"REPLICAS" | b"SENTINELS" if len(words) == 2:
                return []
        raise BadRequestError(f"SENTINEL {_shown(words[0])} is not supported")

    def _master(self, name: bytes, host: str, port: str) -> dict[bytes, bytes]:
        return {
            b"name": name,
            b"ip": host.encode(),
            b"port": port.encode(),
            b"flags": b"master",
            b"num-other-sentinels": b"0",
        }

    def _transaction(self, connection: RespConnection, name: bytes) -> str:
        """Refuse a transaction as a whole: clients send it in one go, and could not tell which part of it was done."""
        begun, connection.in_multi = connection.in_multi, name not in (b"EXEC", b"DISCARD")
        if name == b"MULTI" and not begun:
            return "OK"
        if not begun:
            raise BadRequestError(f"{_text(name)} without MULTI")
        if name == b"DISCARD":
            return "OK"
        if name == b"EXEC":
            raise RefusedError("Transaction discarded because of previous errors.", code=database.EXECABORT)
        raise BadRequestError("transactions are for database 1, whose keys are atomic: SELECT 1. Nothing is done")

    # ---- the connection

    def _auth(self, connection: RespConnection, words: list[bytes]) -> str:
        """Take a token as the password. The name of the user may be left out, or that for which the token was made."""
        self._access.admit_client(connection, _text(words[-1]), self._cluster.clock.system_ms)
        return "OK"

    def _hello(self, connection: RespConnection, words: list[bytes]) -> Any:
        protocol = connection.protocol
        if words:
            if words[0] not in (b"2", b"3"):
                raise RefusedError("unsupported protocol version: 2 and 3 are supported", code=NOPROTO)
            protocol = int(words[0])
        name = connection.name
        options = words[1:]
        while options:
            option = options.pop(0)
            if option.upper() == b"SETNAME" and options:
                name = self._label(options.pop(0))
            elif option.upper() == b"AUTH" and len(options) > 1:
                self._auth(connection, [options.pop(0), options.pop(0)])
            else:
                raise BadRequestError(f"HELLO does not know the option '{_shown(option)}'")
        if connection.level == Level.NONE:
            raise AccessDeniedError("HELLO must be called with AUTH and a token: HELLO 3 AUTH NAME TOKEN")
        connection.protocol, connection.name = protocol, name
        return {
            b"server": b"dynafast",
            b"version": REDIS_VERSION.encode(),
            b"proto": protocol,
            b"id": self._id(connection),
            b"mode": b"standalone",
            b"role": b"master",
            b"modules": [],
        }

    def _label(self, word: bytes) -> bytes:
        if len(word) > LABEL_MAX or re.search(rb"[^!-~]", word):
            raise BadRequestError("a name must have at most 256 characters, and no spaces or newlines")
        return word

    def _id(self, connection: RespConnection) -> int:
        return connection.number >> 1  # 63 bits: integers of redis are signed

    def _client(self, connection: RespConnection, words: list[bytes]) -> Any:
        match [words[0].upper(), *words[1:]]:
            case [b"ID"]:
                return self._id(connection)
            case [b"GETNAME"]:
                return connection.name or None
            case [b"SETNAME", name]:
                connection.name = self._label(name)
                return "OK"
            case [b"SETINFO", attribute, value] if attribute.upper() in (b"LIB-NAME", b"LIB-VER"):
                self._label(value)
                return "OK"
            case [b"INFO"]:
                own = _text(connection.name)
                where = f"db={connection.database} resp={connection.protocol}"
                return f"id={self._id(connection)} name={own} {where}\n".encode()
        raise BadRequestError(
            f"CLIENT {_shown(words[0])} with {len(words) - 1} arguments is not supported: ID, INFO, GETNAME,"
            " SETNAME NAME, SETINFO LIB-NAME|LIB-VER VALUE are"
        )

    # ---- the node

    def _settings(self) -> dict[str, str]:
        settings = {}
        for name, item in self._given.items():
            value = item["value"] if isinstance(item, dict) else item
            settings[name] = " ".join(value) if isinstance(value, list) else "" if value is None else str(value)
        everysec = settings.get("durability") == "interval"
        return {
            "appendfsync": "everysec" if everysec else "always",
            "appendonly": "yes",
            "databases": "2",
            "save": "",
            **settings,
        }

    def _config(self, _connection: RespConnection, words: list[bytes]) -> dict[bytes, Any]:
        if words[0].upper() != b"GET" or len(words) < 2:
            raise BadRequestError(f"CONFIG {_shown(words[0])} is not supported: CONFIG GET PATTERN... is")
        patterns = [glob(word, re.IGNORECASE) for word in words[1:]]
        return {
            name.encode(): value.encode()
            for name, value in self._settings().items()
            if any(pattern.fullmatch(name.encode()) for pattern in patterns)
        }

    def _info(self, _connection: RespConnection, words: list[bytes]) -> bytes:
        cluster = self._cluster
        keys, size = cluster.store.usage()
        members = cluster.members()
        sections = {
            "Server": {
                "redis_version": REDIS_VERSION,
                "redis_mode": "standalone",
                "server_name": "dynafast",
                "wire_version": WIRE_VERSION,
                "node_name": cluster.own.name,
                "node_id": cluster.own.id.hex(),
            },
            "Persistence": {"aof_enabled": 1, "appendfsync": self._settings()["appendfsync"]},
            "Replication": {"role": "master", "connected_slaves": 0},
            "Cluster": {
                "cluster_enabled": 0,
                "cluster_id": cluster.facts.cluster.hex(),
                "members": len(members),
                "members_alive": sum(cluster.peers[entry.id].usable or entry.id == cluster.own.id for entry in members),
                "replicas": cluster.facts.replicas,
                "r": cluster.facts.read_quorum,
                "w": cluster.facts.write_quorum,
            },
            "Keyspace": {"db0": f"keys={keys},expires=0,avg_ttl=0", "stored_bytes": size},
        }
        wanted = {_text(word).lower() for word in words} - {"default", "all", "everything"}
        chosen = {name: lines for name, lines in sections.items() if not wanted or name.lower() in wanted}
        return "\r\n".join(
            f"# {name}\r\n" + "".join(f"{key}:{value}\r\n" for key, value in lines.items())
            for name, lines in chosen.items()
        ).encode()

    # ---- the commands

    def _command(self, _connection: RespConnection, words: list[bytes]) -> Any:
        if not words:
            return [_described(name) for name in COMMANDS]
        names = [_text(word).lower() for word in words[1:]]
        match words[0].upper():
            case b"COUNT" if not names:
                return len(COMMANDS)
            case b"LIST" if not names:
                return [name.encode() for name in COMMANDS]
            case b"INFO":
                return [_described(name) if name in COMMANDS else None for name in names or COMMANDS]
            case b"DOCS":
                return {
                    name.encode(): {b"summary": COMMANDS[name][5].encode()}
                    for name in names or COMMANDS
                    if name in COMMANDS
                }
        raise BadRequestError(f"COMMAND {_shown(words[0])} is not supported: COUNT, DOCS, INFO and LIST are")


def _described(name: str) -> list[Any]:
    arity, flags, first, last, step, _ = COMMANDS[name]
    return [name.encode(), arity, list(flags), first, last, step]
