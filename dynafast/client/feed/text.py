"""Changes and cursors of the feed as text, for ``dynafast watch`` and the HTTP API."""

import base64
from collections.abc import Sequence

from dynafast.client.feed.cursor import REMEDY
from dynafast.client.feed.pages import Change
from dynafast.errors import BadCursorError


def cursor_text(cursor: bytes) -> str:
    """Return a cursor in URL-safe base64, without padding."""
    return base64.urlsafe_b64encode(cursor).rstrip(b"=").decode()


def parse_cursor(text: str) -> bytes:
    """Return the cursor for a text of `cursor_text`. Raises BadCursorError."""
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except ValueError:
        raise BadCursorError(f"the cursor is corrupt, or is not one of the change feed: {REMEDY}") from None


def change_fields(change: Change) -> dict[str, object]:
    """Return a change as a JSON object, without its cursor. Numbers of 64 bits are strings, as JavaScript needs."""
    fields = _field("key", change.key) | ({} if change.item is None else _field("item", change.item))
    fields |= _field("values", change.values) | {"expires": change.expires, "atomic": change.atomic}
    if change.atomic:
        fields |= {"database": change.database, "collection": change.collection}
        fields |= {"version": str(change.version), "fence": str(change.fence)}
    return fields


def _field(name: str, data: bytes | Sequence[bytes]) -> dict[str, object]:
    """Return bytes as text under *name* if they are UTF-8, and otherwise in base64 under ``name_b64``."""
    parts = [data] if isinstance(data, bytes) else data
    try:
        texts = [part.decode() for part in parts]
    except UnicodeDecodeError:
        name, texts = f"{name}_b64", [base64.b64encode(part).decode() for part in parts]
    return {name: texts[0] if isinstance(data, bytes) else texts}
