"""Tables and indexes as item operations see them, and where their data is stored."""

from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from dynafast._ext.dynamodb.sized import Sized as Sized
from dynafast._ext.dynamodb.values import covers
from dynafast.dynamodb.data import keys
from dynafast.dynamodb.data.values import Item, item_size
from dynafast.dynamodb.steps import Address

PARTITION_KEY_MAX = 2048
SORT_KEY_MAX = 1024
PLACE_PART_MAX = 256  # bytes of an item's name that its index entries repeat
REGISTER_SHARDS_MAX = 16
TTL_PAST_MAX_S = 5 * 365 * 24 * 3600  # older times are ignored, as by Amazon: they are probably not times

Definition = dict[str, Any]  # a table in the catalog; docs/internals/dynamodb.md lists the fields


class Space(NamedTuple):
    """The keys over which the items of a table, the entries of an index, or transaction registers are spread."""

    prefix: str
    shards: int

    def key(self, shard: int) -> bytes:
        """Return the key of a shard."""
        return f"{self.prefix}{shard}".encode()

    def address(self, name: bytes) -> Address:
        """Return where a name is stored. Names begin with a hash, and each shard holds one range of them."""
        return Address(self.key(keys.part_of(name, self.shards)), name)


@lru_cache(maxsize=64)
def shard_keys(space: Space) -> tuple[bytes, ...]:
    """Return the keys of all shards of a space, in order."""
    return tuple(map(space.key, range(space.shards)))


@dataclass(slots=True)
class KeySchema:
    """The key attributes of a table or an index.

    Attributes:
        partition: the first partition attribute.
        sort: the first sort attribute.
        names: the partition attributes, then the sort attributes.
        is_compound: whether there are several of either, as only in a global index.
        parts: the partition attributes and the sort attributes, each with the largest size of them together.
    """

    partition: str
    sort: str | None
    names: tuple[str, ...]
    partitions: tuple[str, ...]
    sorts: tuple[str, ...]
    is_compound: bool
    parts: tuple[tuple[tuple[str, ...], int], ...]

    @classmethod
    def parse(cls, elements: list[dict[str, str]]) -> KeySchema:
        """Return the schema for a validated ``KeySchema`` parameter."""
        names = tuple(element["AttributeName"] for element in elements)
        partitions = names[: sum(element["KeyType"] == "HASH" for element in elements)]
        sorts = names[len(partitions) :]
        is_compound = len(partitions) > 1 or len(sorts) > 1
        parts = (partitions, PARTITION_KEY_MAX), (sorts, SORT_KEY_MAX)
        return cls(partitions[0], sorts[0] if sorts else None, names, partitions, sorts, is_compound, parts)

    def name_of(self, attributes: Item) -> bytes:
        """Return the encoded key of an item."""
        if self.is_compound:
            partition, sort = ([attributes[name] for name in names] for names in (self.partitions, self.sorts))
            return keys.compound_name(partition, sort)
        return keys.name_of(attributes[self.partition], None if self.sort is None else attributes[self.sort])


class Index:
    """A local or global secondary index.

    Attributes:
        id: differs between indexes of a table that have had the same name.
        attributes: the projected attributes; None: all.
        backfilling: whether items that are older than the index may still be missing from it.
    """

    def __init__(self, table: Table, description: dict[str, Any], definition: Definition, *, local: bool) -> None:
        self.name: str = description["IndexName"]
        self.local = local
        self.key = KeySchema.parse(description["KeySchema"])
        self.projection: str = description["Projection"]["ProjectionType"]
        included = description["Projection"].get("NonKeyAttributes", ())
        self.attributes = (
            None if self.projection == "ALL" else frozenset((*table.key.names, *self.key.names, *included))
        )
        stored = definition["indexes"][self.name]
        self.id: str = stored["id"]
        self.backfilling: bool = stored["epoch"] > definition["applied"]
        self.space = Space(f"{definition['prefix']}{self.id}/", definition["shards"])
        self._types = table.types

    def covers(self, attributes: Item) -> bool:
        """Whether an item belongs in the index. One that is older than the index may have a key that does not fit."""
        return covers(attributes, self.key.parts, self._types)

    def show(self, item: Sized) -> Sized:
        """Return an item as the index shows it."""
        if self.attributes is None:
            return item
        attributes = {name: value for name, value in item.attributes.items() if name in self.attributes}
        return Sized(attributes, item_size(attributes))

    def place(self, attributes: Item, name: bytes) -> bytes:
        """Return the start of the name of an entry: the index key, then the item's *name* to order equal keys."""
        if len(name) > PLACE_PART_MAX:
            name = name[:PLACE_PART_MAX] + keys.digest(name)
        return self.key.name_of(attributes) + name


class Stream(NamedTuple):
    """A stream, as the catalog has it. It outlives its table, so it repeats what it needs of the definition.

    Attributes:
        prefix: that of its table.
        item_shards: the number of keys with the table's items.
        key: the table's ``KeySchema``.
        view: its ``StreamViewType``.
        created: the cluster's time.
        epoch: the table's first epoch in which writers make records.
        ended: when it was disabled, or its table deleted; None: it is on.
        ends: the number of the last batch of each shard, once it is closed: its last records have been published.
    """

    id: str
    arn: str
    prefix: str
    shards: int
    item_shards: int
    key: list[dict[str, str]]
    view: str
    created: float
    epoch: int
    ended: float | None = None
    ends: list[int] | None = None

    @property
    def label(self) -> str:
        """The ``StreamLabel``."""
        return self.arn.rpartition("/")[2]

    @property
    def space(self) -> Space:
        """The keys of its shards."""
        return Space(f"{self.prefix}{self.id}/", self.shards)

    @property
    def items(self) -> Space:
        """The keys of its table's items."""
        return Space(f"{self.prefix}items/", self.item_shards)


class Table:
    """A table.

    Attributes:
        id: differs between tables that have had the same name.
        types: the type of each key attribute, including those of indexes.
        epoch: counts the changes that require rewriting every item: new indexes, and switching TTL or a stream.
        changed: when the table was created or last lost an index, by the cluster's time; 0: unknown.
        stream: the one that is on.
        open_streams: the ids of those that are not closed.
        is_enabling: whether the items have yet to be brought to the epoch of *stream*.
        is_switching: whether that is so, or an ended stream is not closed yet.
    """

    def __init__(self, definition: Definition) -> None:
        description = definition["description"]
        self.name: str = description["TableName"]
        self.arn: str = description["TableArn"]
        self.id: str = description["TableId"]
        self.key = KeySchema.parse(description["KeySchema"])
        self.types: dict[str, str] = {
            one["AttributeName"]: one["AttributeType"] for one in description["AttributeDefinitions"]
        }
        self.epoch: int = definition["epoch"]
        self.changed = float(definition.get("changed", 0))
        self.ttl_attribute: str | None = definition["ttl"]
        self.space = Space(f"{definition['prefix']}items/", definition["shards"])
        self.registers = Space(f"{definition['prefix']}transactions/", min(definition["shards"], REGISTER_SHARDS_MAX))
        self.indexes = {
            index["IndexName"]: Index(self, index, definition, local=kind == "LocalSecondaryIndexes")
            for kind in ("LocalSecondaryIndexes", "GlobalSecondaryIndexes")
            for index in description.get(kind, ())
        }
        streams = [Stream(**stream) for stream in definition.get("streams", ())]
        self.stream = streams[-1] if streams and streams[-1].ended is None else None
        self.open_streams = frozenset(stream.id for stream in streams if stream.ends is None)
        self.is_enabling: bool = self.stream is not None and self.stream.epoch > definition["applied"]
        self.is_switching = self.is_enabling or len(self.open_streams) > (self.stream is not None)

    def address(self, key: Item) -> Address:
        """Return where the item with these key attributes is stored."""
        return self.space.address(self.key.name_of(key))

    def covers(self, attributes: Item) -> bool:
        """Whether an item has a valid primary key."""
        return covers(attributes, self.key.parts, self.types)

    def expiry(self, attributes: Item, now: float) -> float | None:
        """Return the Unix time in the item's TTL attribute, if it has one that counts."""
        if self.ttl_attribute is None or (text := attributes.get(self.ttl_attribute, {}).get("N")) is None:
            return None
        time = float(text)
        return time if time > now - TTL_PAST_MAX_S else None
