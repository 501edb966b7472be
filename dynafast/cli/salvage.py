"""Reads a cluster's data around what is corrupt, for ``dynafast export --skip-unreadable``."""

from collections.abc import Callable, Iterator

from dynafast import Client, GetResult, UnavailableError
from dynafast.client.archive import AFTER_A_GAP
from dynafast.protocol import cursor_at, cursor_parts


def readable_pages(
    client: Client, prefix: bytes, *, cursor: bytes | None, skipped: Callable[[int], None]
) -> Iterator[tuple[list[tuple[bytes, GetResult]], bytes | None]]:
    """Yield what `Client.pages` does. Skip the rest of a partition that cannot be read, and pass it to *skipped*."""
    cluster = client.status()["cluster"]
    whole = True
    while True:
        try:
            for page, after in client.pages(prefix, cursor=cursor, atomic=True):
                cursor = after
                yield page, cursor if whole or cursor is None else AFTER_A_GAP
        except UnavailableError as error:
            partition = cursor_parts(cursor)[0] if cursor else 0
            if error.details.get("partition") != partition:
                raise
            skipped(partition)
            whole = False
            yield [], AFTER_A_GAP
            if partition + 1 == cluster["partitions"]:
                yield [], None
                return
            cursor = cursor_at(bytes.fromhex(cluster["id"]), partition + 1, b"")
        if cursor is None:
            return
