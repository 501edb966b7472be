"""The fields of responses, and what the replicas of a key have stored."""

from typing import Any

import pytest
from xxhash import xxh3_64_intdigest

from dynafast._ext.data.record import Record
from dynafast.errors import StoreError
from dynafast.protocol import Op
from dynafast.storage.interface import object_key
from tests.core.harness import Cluster, Member, Pipe
from tests.core.stories import holders

W1, W2, W3 = b"1" * 16, b"2" * 16, b"3" * 16
VERSIONS, CONTEXT, RECEIPT = 2, 3, 4  # fields of FOUND
LIVE, PUT_CONTEXT, PUT_RECEIPT, RETURNED = 3, 4, 5, 7  # fields of WRITTEN
CODE, DETAILS = 2, 4  # fields of ERROR


def values(found: list[Any]) -> list[bytes]:
    assert found[0] == Op.FOUND, found
    return sorted(version[4] for version in found[VERSIONS])


def outsiders(cluster: Cluster, key: bytes) -> list[Member]:
    inside = holders(cluster, key)
    return [member for member in cluster.members if member not in inside]


def pipe(member: Member) -> Pipe:
    found = Pipe(member)
    assert found.hello()[0] == Op.HELLO
    return found


def stored(member: Member, key: bytes) -> Record | None:
    data = member.store.get(object_key(xxh3_64_intdigest(key), key))
    return None if data is None else Record.decode(data[25 + 8 * data[24] :])


def refuse_commits(patch: pytest.MonkeyPatch, member: Member, error: StoreError) -> None:
    """Let the store of *member* drop what is staged and tell its journal, as one that refuses it does."""

    def refuse() -> None:
        member.store.staged.clear()
        member.node.cluster.replica.journal.refused()
        raise error

    patch.setattr(member.store, "commit", refuse)
