"""Carries the fields that a program's model lacks through its writes, so that old and new programs can share values.

Each part of the new value gets the unknown fields of its *origin* in the old value. That is the same object, wherever
the update has moved it, or else the object of the same class in the same field. In a list, a position proves nothing:
if milk is removed from a cart, the next line must not inherit its discount. `pair_copies` handles lists.
"""

import json
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from dynafast.client.typed.models import COLLECTIONS, SCALARS, SEQUENCES, derived_keys, fields_of, json_keys


class Part:
    """A decoded value, or a part of one, beside its parsed JSON. Make it before an update can change the value.

    Attributes:
        fields: the parts of a model or mapping that are not scalars.
        elements: those of a list, tuple or set.
        unknown: the members of the JSON that belong to no field.
    """

    def __init__(self, value: Any, document: Any) -> None:
        if getattr(value, "__pydantic_root_model__", False):
            value = value.root
        self.value, self.document = value, document
        self.fields: dict[Any, Part] = {}
        self.elements: list[Part] = []
        self.unknown: dict[Any, Any] = {}
        if (fields := fields_of(value)) is not None:
            self.unknown = _members(document)
            for name, key in _keys_in(document, value, fields).items():
                member = self.unknown.pop(key, None)
                if isinstance(member, dict | list):
                    self.fields[name] = Part(fields[name], member)
            for key in derived_keys(value):
                self.unknown.pop(key, None)
        elif isinstance(value, COLLECTIONS) and isinstance(document, list):
            self.elements = [Part(*pair) for pair in _aligned(list(value), document) if type(pair[0]) not in SCALARS]

    @classmethod
    def of(cls, value: Any, data: bytes) -> Part:
        """Return a whole value. Its numbers stay text, so that they keep all their digits."""
        return cls(value, json.loads(data, parse_float=msgspec.Raw, parse_constant=msgspec.Raw))

    def take_classes(self, decoded: Any) -> None:
        """Treat each part as what it is *decoded* to, so that a dict can succeed a model, and a tuple a list."""
        copies = {id(part.document): part.value for part in Part(decoded, self.document).walk()}
        for part in self.walk():
            copy = copies.get(id(part.document), part.value)
            if type(copy) is not type(part.value):
                part.value = copy

    def walk(self) -> Iterator[Part]:
        """Yield this part and all within it."""
        yield self
        for part in (*self.fields.values(), *self.elements):
            yield from part.walk()


def _members(document: Any) -> dict[Any, Any]:
    if isinstance(document, list):  # a struct may be stored as an array
        return dict(enumerate(document))
    return dict(document) if isinstance(document, dict) else {}


def _keys_in(document: Any, value: Any, fields: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return the key that each field of a model or mapping has in its JSON."""
    members, known = _members(document), json_keys(value.__class__)
    if known is None and len(fields) == len(members) and fields.keys() != members.keys():  # the keys were converted
        return dict(zip(fields, members, strict=True))
    keys = {}
    for name in fields:
        if present := [key for key in (known or {}).get(name, (name,)) if key in members]:
            keys[name] = present[0]
    return keys


def _aligned(values: list[Any], documents: list[Any]) -> Iterator[tuple[Any, Any]]:
    """Pair elements with their JSON. A set or a validator changes the order, so fields that read alike decide first."""
    fields, members = [fields_of(value) or {} for value in values], [_members(one) for one in documents]
    known = json_keys(values[0].__class__) if values else None
    alike = [
        (name, key)
        for name, keys in (known or {}).items()
        for key in keys
        if Counter(_text(one.get(name)) for one in fields) <= Counter(_text(one.get(key)) for one in members)
    ]
    waiting = defaultdict[tuple[str, ...], deque[Any]](deque)
    for document, stored in zip(documents, members, strict=True):
        waiting[tuple(_text(stored.get(key)) for _, key in alike)].append(document)
    for value, decoded in zip(values, fields, strict=True):
        if queue := waiting[tuple(_text(decoded.get(name)) for name, _ in alike)]:
            yield value, queue.popleft()


def _text(value: Any) -> str:
    try:
        return msgspec.json.encode(value).decode()
    except TypeError:
        return repr(value)


def is_id(name: Any) -> bool:
    """Whether the name of a field says that it identifies its object."""
    return name == "id" or str(name).endswith("_id")


def label(part: Part) -> tuple[Any, ...]:
    """Return an element's class, and then its fields, beginning with those that are most likely to identify it."""
    fields = dict(enumerate(part.value)) if isinstance(part.value, SEQUENCES) else fields_of(part.value) or {}

    def rank(name: Any) -> int:
        if is_id(name):
            return 0
        return 1 if type(fields[name]) in (str, UUID) else 2

    return type(part.value), *(_text(fields[name]) for name in sorted(fields, key=rank))


def pair_copies(copies: list[Part], gone: list[Part], elements: list[Part]) -> dict[Part, Part]:
    """Return the origins that new objects have among those old *elements* that are *gone*.

    A copy has the same label as its origin, as far as is needed to tell the old elements apart. For the lines
    (milk, 1) and (tea, 1), the product is enough. For (shirt, S, 1) and (shirt, M, 1), the size counts too.
    """
    if not copies or not gone:
        return {}
    labels = {part: label(part) for part in (*elements, *copies)}
    old_labels, length = {labels[part] for part in elements}, 2  # at least the class and one field
    while len({one[:length] for one in old_labels}) < len(old_labels):
        length += 1
    waiting = defaultdict[tuple[Any, ...], deque[Part]](deque)
    for part in gone:
        waiting[labels[part][:length]].append(part)
    pairs = {}
    for part in sorted(copies, key=lambda part: labels[part] not in old_labels):  # exact copies choose first
        if queue := waiting[labels[part][:length]]:
            pairs[part] = queue.popleft()
    return pairs


class Lineage:
    """The `origins` that the parts of a new value have in one old value."""

    def __init__(self, old: Part, new: Part) -> None:
        self.origins: dict[Part, Part] = {}
        self._old_objects = {id(part.value): part for part in old.walk()}
        self._new_objects = {id(part.value) for part in new.walk()}
        self._trace(new, old)
        self._trace_moved_copies(new)

    def _trace(self, new: Part, old: Part | None) -> None:
        """Find the origins of a part and of all within it. *old* is what stood in its place."""
        old = self._old_objects.get(id(new.value), old)
        fields, pairs = {}, {}
        if old is not None and isinstance(new.value, type(old.value)):
            self.origins[new] = old
            copies = [part for part in new.elements if id(part.value) not in self._old_objects]
            gone = [part for part in old.elements if id(part.value) not in self._new_objects]
            fields, pairs = old.fields, pair_copies(copies, gone, old.elements)
        for name, part in new.fields.items():
            self._trace(part, fields.get(name))
        for part in new.elements:
            self._trace(part, pairs.get(part))

    def _trace_moved_copies(self, new: Part) -> None:
        """Find the elements that were copied out of their list, such as a line that is saved for later."""
        kept = set(self.origins.values())
        elements = [element for origin in self.origins.values() for element in origin.elements]
        copies = [part for part in new.walk() if part not in self.origins]
        for part, origin in pair_copies(copies, [part for part in elements if part not in kept], elements).items():
            self._trace(part, origin)


class _Member(NamedTuple):
    """An unknown field, and the JSON object or array of the new value that is to get it."""

    document: Any
    key: Any
    value: Any


def keep(olds: list[Part], new: Part, reads_back: Callable[[bytes], bool]) -> bytes:
    """Return the JSON of a new value, with the unknown fields of the old ones.

    Args:
        olds: one value, or siblings with the oldest first. If they disagree about a field, the sibling from which the
            resolver took the object wins, or else the newest.
        new: what an update or a resolver has made of them.
        reads_back: whether JSON still decodes to the new value. A member that changes the value was not unknown after
            all: a validator may read a field's former name. Such a member is dropped.
    """
    origins: list[tuple[Part, Part]] = []
    for old in reversed(olds):
        origins += Lineage(old, new).origins.items()
    groups = defaultdict[tuple[type, Any], list[_Member]](list)
    for part, origin in sorted(origins, key=lambda pair: pair[0].value is not pair[1].value):
        for key, value in origin.unknown.items():
            groups[type(part.value), key].append(_Member(part.document, key, value))
    if not _try_adding([member for group in groups.values() for member in group], new, reads_back):
        for group in groups.values():
            _try_adding(group, new, reads_back)
    return msgspec.json.encode(new.document)


def _try_adding(members: list[_Member], new: Part, reads_back: Callable[[bytes], bool]) -> bool:
    """Add the members that are missing, and take them out again if they change the value."""
    added: list[tuple[Any, Any]] = []
    for document, key, value in members:
        if isinstance(document, list) and key == len(document):
            document.append(value)
        elif isinstance(document, dict) and isinstance(key, str) and key not in document:
            document[key] = value
        else:
            continue
        added.append((document, key))
    if not added or reads_back(msgspec.json.encode(new.document)):
        return True
    for document, key in reversed(added):
        del document[key]
    return False
