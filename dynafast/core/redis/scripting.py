"""Lua scripts. `dynafast.scripts` runs them in another process, on a copy of the value of their key.

The result is written only if nobody else has changed the key meanwhile; otherwise the script runs again. So that the
scripts of one node do not cause that for each other, they take turns (`dynafast.core.redis.turns`).
"""

import re
from hashlib import sha1
from typing import NamedTuple

from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer, run_one
from dynafast._ext.wire.resp import BEATEN, TRIES_MAX
from dynafast.core.redis.replies import Reply, is_error
from dynafast.core.redis.session import Session
from dynafast.core.redis.steps import Part, Run, Steps, Turn
from dynafast.core.redis.table import NO_MULTI, READ, WRITE, Kind, Positions, Words, command

SCRIPTS_MAX = 1000  # that a node remembers; clients send a forgotten one again
SCRIPT_SIZE_MAX = 64 * 1024
KEYS = Positions(counted=2)
ARGUMENTS = "numkeys [key] [arg ...]"
CROWDED = "-OVERLOADED too many scripts are waiting for this key: nothing was done"
_NOT_COMPILED = re.compile(r"-ERR (Error compiling script|[\w ]+ shebang)")


class Call(NamedTuple):
    """A script to run. *script* is its source, or its digest if *by_digest*."""

    script: bytes
    keys: Words
    arguments: Words
    by_digest: bool
    mode: str


@command(f"EVAL script {ARGUMENTS}", -3, WRITE, kind=Kind.SCRIPT, keys=KEYS, by_digest=False, mode="write")
@command(f"EVAL_RO script {ARGUMENTS}", -3, READ, kind=Kind.SCRIPT, keys=KEYS, by_digest=False, mode="read")
@command(f"EVALSHA sha1 {ARGUMENTS}", -3, WRITE, kind=Kind.SCRIPT, keys=KEYS, by_digest=True, mode="write")
@command(f"EVALSHA_RO sha1 {ARGUMENTS}", -3, READ, kind=Kind.SCRIPT, keys=KEYS, by_digest=True, mode="read")
def evaluate(args: Words, *, by_digest: bool, mode: str) -> Call:
    """Run a Lua script as one change of at most one key."""
    script, word, *rest = args
    if by_digest and len(script) != 40:
        raise _no_script()
    count = integer(word)
    if count > len(rest):
        raise CommandError("Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("Number of keys can't be negative")
    if len(set(rest[:count])) > 1:
        raise UnsupportedError("a script takes one key at most: several keys cannot be changed atomically")
    _check_size(script)
    return Call(script, rest[:count], rest[count:], by_digest, mode)


@command("SCRIPT|LOAD script", 3, READ | NO_MULTI, kind=Kind.STEPS)
def load(session: Session, args: Words) -> Steps:
    """Compile a script, and remember it at this node."""
    _check_size(args[0])
    _, reply = yield Run(args[0], [], [], mode="compile")
    return reply if is_error(reply) else _remember(session, args[0])


@command("SCRIPT|EXISTS sha1 [sha1 ...]", -3, NO_MULTI, kind=Kind.NODE)
def exists(session: Session, args: Words) -> Reply:
    """Tell which scripts this node remembers."""
    return [int(digest.lower() in session.node.scripts) for digest in args]


@command("SCRIPT|FLUSH [ASYNC|SYNC]", -2, WRITE | NO_MULTI, kind=Kind.NODE)
def flush(session: Session, args: Words) -> Reply:
    """Forget the scripts of this node."""
    if [word.upper() for word in args] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError("SCRIPT FLUSH only support SYNC|ASYNC option")
    session.node.scripts.clear()
    return "OK"


def _no_script() -> CommandError:
    return CommandError("No matching script. Please use EVAL.", "NOSCRIPT")


def _check_size(source: bytes) -> None:
    if len(source) > SCRIPT_SIZE_MAX:
        raise UnsupportedError(f"a script must have at most {SCRIPT_SIZE_MAX} bytes")


def _remember(session: Session, source: bytes) -> bytes:
    scripts, digest = session.node.scripts, sha1(source, usedforsecurity=False).hexdigest().encode()
    scripts.pop(digest, None)
    scripts[digest] = source
    if len(scripts) > SCRIPTS_MAX:
        del scripts[next(iter(scripts))]
    return digest


def run_script(session: Session, call: Call, value: Value) -> Steps:
    """Run a script on *value*, which it may change, and return its reply."""
    node = session.node
    source = node.scripts.get(call.script.lower()) if call.by_digest else call.script
    if source is None:
        return _no_script().reply
    state = value.data, value.collection, value.end
    changed, reply = yield Run(
        source, call.keys, call.arguments, *state, call.mode, node.upgrade.enabled, node.runner.random64()
    )
    if not call.by_digest and not (isinstance(reply, str) and _NOT_COMPILED.match(reply)):
        _remember(session, source)
    if changed is not None:
        value.replace(*changed)
    return reply


def run_with_scripts(session: Session, part: Part, work: list[Words | Call]) -> Steps:
    """Run scripts and operations on one key as one change. Return their replies, or None after a conflict.

    *part* names the key. If the key is watched, it has the version and the operations that check that.
    """
    if any(not isinstance(item, Call) or item.mode == "write" for item in work) and not (yield Turn(part.key)):
        return [CROWDED] * len(work)
    for _ in range(TRIES_MAX):
        [([string, end, collection], version)] = yield [
            Part(part.key, [[b"GET"], [b"PEXPIRETIME"], [b"PEEK"]], reads=True)
        ]
        is_collection = isinstance(collection, bytes)  # a node of an earlier release replies with an error
        value = Value(collection if is_collection else string, max(0, end), session.now_ms, is_collection)
        version = 0 if value.data is None else version
        if part.version not in (None, version):
            return None
        replies = []
        for item in work:
            if isinstance(item, Call):
                replies.append((yield from run_script(session, item, value)))
            else:
                replies.append(run_one(value, item, upgraded=session.node.upgrade.enabled))
        if not value.written and part.version is None:
            return replies
        [done] = yield [Part(part.key, part.commands + _writing(value), reads=False, version=version)]
        if done is not None and done[0]:
            return [done[0][-1]] * len(work) if is_error(done[0][-1]) else replies
        if part.version is not None:
            return None
    return [BEATEN] * len(work)


def _writing(value: Value) -> list[Words]:
    """Return the operations that give a key this value."""
    if not value.written:
        return [[b"EXISTS"]]
    if value.data is None:
        return [[b"SET", b""], [b"DEL"]]  # a key that came and went counts as written
    if value.collection:
        return [[b"LOAD", b"collection", value.data, b"%d" % value.end]]
    return [[b"SET", value.data, *([b"PXAT", b"%d" % value.end] if value.end else [])]]
