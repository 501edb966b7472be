"""SLOWLOG: this node's slow log in the format of Redis. A token with a prefix reaches only the entries of its keys."""

from dynafast._ext.data.values import CommandError, integer
from dynafast._ext.request.activity import SlowRequest
from dynafast.core.redis.replies import Reply, wrong_arity
from dynafast.core.redis.session import Session
from dynafast.core.redis.table import LWW, WRITE, Kind, Words, command
from dynafast.core.requests.rights import name_filter
from dynafast.text.wording import waits_text

DEFAULT_COUNT = 10
_BAD_COUNT = "count should be greater than or equal to -1"


def _sees(session: Session, entry: SlowRequest) -> bool:
    return name_filter(b"", session.connection.prefix)(entry.kind, entry.key)


def _visible(session: Session) -> list[SlowRequest]:
    return [entry for entry in reversed(session.node.runner.requests.slow_log.entries) if _sees(session, entry)]


def _described(entry: SlowRequest) -> Reply:
    """Tools expect exactly six fields, so the waits follow the key like an argument."""
    words = [entry.op.upper().encode(), entry.key, f"({waits_text(entry.waits, entry.error)})".encode()]
    client = (b"", b"") if entry.origin is None else (entry.origin.address.encode(), entry.origin.name)
    return [entry.id, entry.time_ms // 1000, entry.took_us, words, *client]


@command("SLOWLOG|GET [count]", -2, LWW, kind=Kind.NODE, family="server")
def slowlog_get(session: Session, args: Words) -> Reply:
    """Return the latest slow requests of this node, each with what it waited for."""
    if len(args) > 1:
        raise wrong_arity("slowlog|get")
    count = integer(args[0], _BAD_COUNT) if args else DEFAULT_COUNT
    if count < -1:
        raise CommandError(_BAD_COUNT)
    return [_described(entry) for entry in _visible(session)[: None if count == -1 else count]]


@command("SLOWLOG|LEN", 2, LWW, kind=Kind.NODE, family="server")
def slowlog_len(session: Session, _args: Words) -> Reply:
    """Count the entries of the slow log."""
    return len(_visible(session))


@command("SLOWLOG|RESET", 2, WRITE | LWW, kind=Kind.NODE, family="server")
def slowlog_reset(session: Session, _args: Words) -> Reply:
    """Empty the slow log."""
    entries = session.node.runner.requests.slow_log.entries
    entries[:] = [entry for entry in entries if not _sees(session, entry)]
    return "OK"
