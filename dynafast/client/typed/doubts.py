"""Finds the edits after which a put cannot tell to which object an unknown field belongs.

An update sees the very objects that its function has moved. A put gets a finished value, and can only compare it with
the stored one. If two addresses have changed places, they may have been swapped, or each may have been edited. The
unknown fields must move in the one case, and stay in the other.
"""

from typing import Any

import msgspec

from dynafast.client.typed.models import fields_of
from dynafast.client.typed.unknown_fields import Lineage, Part, is_id, label, pair_copies


def find(olds: list[Part], new: Part) -> Part | None:
    """Return a stored object whose unknown fields the new value might lose or misplace; None: there is none."""
    lineages = [(old, Lineage(old, new).origins) for old in olds]
    traced = {part for _, origins in lineages for part in origins}
    for old, origins in lineages:
        if doubtful := _edited_or_replaced(origins, traced) or _edited_or_moved(old, new, origins):
            return doubtful
    return None


def _edited_or_replaced(origins: dict[Part, Part], traced: set[Part]) -> Part | None:
    """Return an element without an id that is gone from a list which has gained another of its class."""
    kept = set(origins.values())
    for part, origin in origins.items():
        added = {type(element.value) for element in part.elements if element not in traced}
        for element in origin.elements:
            if element not in kept and type(element.value) in added and _unknown(element) and not _has_id(element):
                return element
    return None


def _edited_or_moved(old: Part, new: Part, origins: dict[Part, Part]) -> Part | None:
    """Return an object that is no longer in its field as it was, while one like it has appeared in another field."""
    unchanged = {part: origin for part, origin in origins.items() if label(part) == label(origin)}
    stayed = set(unchanged.values())
    left = [part for part in _in_fields(old) if part not in stayed]
    arrived = [part for part in new.walk() if part not in unchanged and part is not new]
    # An object that was edited in its field must claim its origin before an added one can.
    arrived.sort(key=lambda part: part not in origins)
    for part, source in pair_copies(arrived, left, left).items():
        origin = origins.get(part)
        # If the two were equal, nothing suggests a move.
        if origin is not None and label(origin) == label(source):
            continue
        if _unknown(source) != ([] if origin is None else _unknown(origin)):
            return source
    return None


def _in_fields(value: Part) -> list[Part]:
    """Return the models and mappings that are the values of fields, at any depth."""
    return [part for holder in value.walk() for part in holder.fields.values() if fields_of(part.value) is not None]


def _has_id(part: Part) -> bool:
    return any(map(is_id, fields_of(part.value) or ()))


def _unknown(value: Part) -> list[Any]:
    """Return the unknown fields within a value, in a form that can be compared."""
    return [msgspec.json.encode(part.unknown) for part in value.walk() if part.unknown]
