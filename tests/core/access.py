"""Tokens, and connections that present them to a node of `tests.core.harness`."""

from dataclasses import replace
from typing import NamedTuple

from dynafast.errors import AccessDeniedError
from dynafast.protocol import Op, Role
from dynafast.protocol.access import NOBODY, Level, Pass
from tests.core.harness import Cluster, Pipe

FAR = 2**50


class Issued:
    """Tokens by their text, and what was withdrawn of them."""

    def __init__(self, *, trusted: bool = False, **tokens: Pass) -> None:
        self.trusted = trusted
        self.tokens = tokens
        self.gone: set[str] = set()

    def read(self, token: str) -> Pass:
        if token not in self.tokens:
            raise AccessDeniedError("unknown")
        return self.tokens[token]

    def is_retired(self, issuer: bytes) -> bool:
        return False

    def is_revoked(self, id: str) -> bool:
        return id in self.gone


def made(level: Level, **changes: object) -> Pass:
    return replace(Pass(name="app", id="1", level=level, ends_ms=FAR), **changes)


def encrypted(cluster: Cluster) -> Pipe:
    pipe = cluster.client(0) if cluster.keys is None else Pipe(cluster.members[0])
    pipe.connection.caller = NOBODY
    return pipe


def code(answer: list[object]) -> object:
    return answer[2] if answer[0] == Op.ERROR else "done"


class Caller(NamedTuple):
    role: Role
    level: Level  # NONE: its credentials were revoked after its HELLO
    prefix: bytes | None = None

    def __str__(self) -> str:
        return f"{self.role.name}-{self.level.name}{'-prefix' if self.prefix else ''}".lower()


def connect(caller: Caller) -> Pipe:
    keys = Issued(token=made(caller.level or Level.ADMIN, prefix=caller.prefix))
    cluster = Cluster(1, replicas=1, r=1, w=1, partitions=1, keys=keys)
    pipe = Pipe(cluster.members[0])
    if caller.role is Role.CLIENT:
        pipe.connection.caller = NOBODY
        assert pipe.hello(token="token")[0] == Op.HELLO
    else:
        pipe.connection.caller = made(Level.ADMIN)
        of = cluster.facts.cluster if caller.role is Role.PEER else None
        assert pipe.hello(role="peer", node=b"stranger", generation=1, cluster=of)[0] == Op.HELLO
    pipe.connection.level = caller.level
    return pipe
