"""``dynafast watch``: print the change feed as JSON lines."""

import json
import os
import time
from contextlib import suppress
from pathlib import Path

import click

from dynafast.cli.listing import prefix_option
from dynafast.cli.options import node_options, open_client
from dynafast.cli.output import open_stdout
from dynafast.client.feed.cursor import REMEDY
from dynafast.client.feed.text import change_fields, cursor_text, parse_cursor
from dynafast.errors import BadCursorError, FeedGapError
from dynafast.system.files import private

SAVE_S = 1.0  # between two saves of the cursor, each of which costs an fsync


@click.command()
@prefix_option
@click.option(
    "--cursor-file",
    "path",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Resume from the cursor in this file, if it exists, and keep the cursor there.",
)
@click.option("--existing", is_flag=True, help="Without a saved cursor, print all existing keys first.")
@click.option("--once", is_flag=True, help="Exit when the feed has caught up, instead of waiting for more.")
@node_options(timeout_s=30.0)
def watch(*, prefix: str, path: Path | None, existing: bool, once: bool, at: tuple[str, ...], timeout: float) -> None:
    """Print changes as they happen, as JSON lines.

    Each line has the state of a key or item that was written; a deleted one has no values. Bytes that are
    not UTF-8 are in base64, as key_b64, item_b64 or values_b64. All nodes must run with --feed.

    The cursor is saved after the lines that it covers, so a restart may print some again, but skips none.
    After a gap, delete the file and add --existing.
    """
    try:
        _watch(os.fsencode(prefix), path, existing=existing, once=once, at=at, timeout=timeout)
    except (FeedGapError, BadCursorError) as error:
        remedy = "run it again with --existing" if path is None else f"delete {str(path)!r} and add --existing"
        raise type(error)(str(error).replace(REMEDY, remedy), error.details) from error


def _watch(
    prefix: bytes, path: Path | None, *, existing: bool, once: bool, at: tuple[str, ...], timeout: float
) -> None:
    cursor = saved = None if path is None else _load(path)
    saved_at = -SAVE_S
    with open_client(at, timeout) as client, open_stdout() as out:
        pages = client.change_pages(prefix, cursor=cursor, existing=existing, follow=not once, timeout=timeout)
        try:
            for page in pages:
                out.writelines(json.dumps(change_fields(change)).encode() + b"\n" for change in page.changes)
                out.flush()
                cursor = page.cursor
                if path is not None and cursor != saved and time.monotonic() - saved_at >= SAVE_S:
                    saved, saved_at = cursor, time.monotonic()
                    _save(path, cursor)
        finally:
            if path is not None and cursor is not None and cursor != saved:
                _save(path, cursor)


def _load(path: Path) -> bytes | None:
    try:
        with path.open(encoding="ascii", errors="replace") as file:
            return parse_cursor(file.read(1 << 20).strip())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise click.UsageError(f"{str(path)!r} cannot be read: {error.strerror}") from error


def _save(path: Path, cursor: bytes) -> None:
    """Replace the file, so that a crash leaves the old cursor or the new one."""
    temporary = path.with_name(f"{path.name}.tmp")
    try:
        with open(temporary, "w", encoding="ascii", opener=private) as file:
            file.write(cursor_text(cursor) + "\n")
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise click.UsageError(f"{str(path)!r} cannot be written: {error.strerror}") from error
