"""Keys and values as the fields of a JSON object, as an export and ``dynafast items`` write them."""

import base64
from collections.abc import Iterable
from typing import Any

from dynafast._ext.clock import to_seconds
from dynafast.client.results import Version


def named(name: str, data: bytes) -> dict[str, Any]:
    """Return the field *name* with *data* as text; if that is not UTF-8, the field ``NAME_b64``."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_b64": base64.b64encode(data).decode()}


def value_fields(versions: Iterable[Version]) -> dict[str, Any]:
    """Return the fields for the value of a key, or for its several values."""
    values = []
    for version in versions:
        value = named("value", version.value)
        if version.end:
            value["expires"] = to_seconds(version.end)
        values.append(value)
    return values[0] if len(values) == 1 else {"values": values}
