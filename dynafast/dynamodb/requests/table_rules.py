"""Amazon's rules for the parameters of CreateTable and UpdateTable, beyond their shapes, in Amazon's order."""

import re
from collections import Counter
from collections.abc import Iterable
from itertools import filterfalse
from typing import Any

from dynafast.dynamodb.errors import LimitExceeded, ValidationError, invalid, unsupported

LOCAL, GLOBAL = "LocalSecondaryIndexes", "GlobalSecondaryIndexes"
LOCAL_MAX_COUNT = 5
GLOBAL_MAX_COUNT = 20
KEY_PART_MAX_COUNT = 4  # partition attributes of a global index, and sort attributes
PROJECTED_MAX_COUNT = 100
TAGS_MAX_COUNT = 50
CAPACITY_MAX = 10**12
UNITS = ("ReadCapacityUnits", "WriteCapacityUnits")
ON_DEMAND = "PAY_PER_REQUEST"
_CHECKED_MAX_COUNT = 50  # more indexes are refused for their number before each is checked
_UNSUPPORTED = (
    "DisassociationProtectionEnabled",
    "GlobalTableSettingsReplicationMode",
    "GlobalTableSourceArn",
    "GlobalTableWitnessUpdates",
    "MultiRegionConsistency",
    "ReplicaUpdates",
    "ResourcePolicy",
    "VectorIndexUpdates",
    "VectorIndexes",
)
_UPDATES = (
    "BillingMode",
    "DeletionProtectionEnabled",
    "OnDemandThroughput",
    "ProvisionedThroughput",
    "SSESpecification",
    "StreamSpecification",
    "TableClass",
    "WarmThroughput",
)
_is_tag_text = re.compile(r"[\w\s+=.:/@-]*").fullmatch

Json = dict[str, Any]


def names(elements: Iterable[Json]) -> list[str]:
    """Return the attribute names of a key schema, or of attribute definitions."""
    return [element["AttributeName"] for element in elements]


def all_indexes(table: Json) -> list[Json]:
    """Return the indexes of a CreateTable request or of a table description."""
    return [*table.get(LOCAL, ()), *table.get(GLOBAL, ())]


def keys_used(table: Json) -> list[str]:
    """Return the key attributes of a table and its indexes, each once."""
    return list(dict.fromkeys(name for keyed in (table, *all_indexes(table)) for name in names(keyed["KeySchema"])))


def _listed(items: Iterable[str]) -> str:
    return f"[{', '.join(items)}]"


def check_create(request: Json) -> None:
    """Check a CreateTable request."""
    for member in ("AttributeDefinitions", "KeySchema"):
        if member not in request:
            raise ValidationError(
                f"1 validation error detected: Value null at '{member[0].lower()}{member[1:]}' "
                "failed to satisfy constraint: Member must not be null"
            )
    on_demand = request.get("BillingMode") == ON_DEMAND
    check_capacity(request, on_demand=on_demand)
    if not on_demand and "ProvisionedThroughput" not in request:
        raise invalid("ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED")
    if len(all_indexes(request)) > _CHECKED_MAX_COUNT:
        check_index_limits(request)
    defined = names(request["AttributeDefinitions"])
    if len(request["KeySchema"]) > len(defined):
        raise ValidationError("Invalid KeySchema: Some index key attribute have no definition")
    _check_key(request["KeySchema"], defined)
    if LOCAL not in request and GLOBAL not in request and len(request["KeySchema"]) != len(defined):
        raise invalid(
            "Number of attributes in KeySchema does not exactly match number of attributes defined in "
            "AttributeDefinitions"
        )
    if LOCAL in request:
        _check_local_indexes(request, defined)
    if request.get(GLOBAL) == []:
        raise invalid("List of GlobalSecondaryIndexes is empty")
    for index in request.get(GLOBAL, ()):
        check_global_index(index, defined, on_demand=on_demand)
    check_index_limits(request)
    if len(set(defined)) < len(defined):
        raise ValidationError("Cannot have two attributes with the same name")
    if len(defined) > len(used := keys_used(request)):
        raise invalid(
            f"Some AttributeDefinitions are not used. AttributeDefinitions: {_listed(defined)}, "
            f"keys used: {_listed(used)}"
        )
    _refuse_features(request)


def check_capacity(request: Json, *, on_demand: bool) -> None:
    """Check the capacity settings of a request against the table's billing mode."""
    throughput = request.get("ProvisionedThroughput")
    if throughput is not None and on_demand:
        raise invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST"
        )
    _check_bounds(request)
    if not on_demand and (limits := request.get("OnDemandThroughput")):
        raise invalid(
            f"{min(limits)} for OnDemandThroughput cannot be specified when the table BillingMode is PROVISIONED"
        )


def _check_bounds(request: Json) -> None:
    for unit in UNITS:
        if (value := request.get("ProvisionedThroughput", {}).get(unit, 0)) > CAPACITY_MAX:
            raise ValidationError(f"Given value {value} for {unit} is out of bounds")


def _check_key(key: list[Json], defined: list[str], *, compound: bool = False) -> None:
    used = names(key)
    if not set(used) <= set(defined):
        raise invalid(
            "Some index key attributes are not defined in AttributeDefinitions. "
            f"Keys: {_listed(used)}, AttributeDefinitions: {_listed(defined)}"
        )
    kinds = [element["KeyType"] for element in key]
    if len(set(used)) < len(used):
        if len(key) > 2 or (compound and kinds[1] == "HASH"):
            raise invalid(f"Duplicate attribute name in KeySchema: {_listed(used)}")
        raise ValidationError("Both the Hash Key and the Range Key element in the KeySchema have the same name")
    if kinds[0] != "HASH":
        raise ValidationError("Invalid KeySchema: The first KeySchemaElement is not a HASH key type")
    if compound:
        if kinds != sorted(kinds):
            raise ValidationError("Invalid KeySchema: All HASH key attributes must precede the RANGE key attributes")
        for kind, count in Counter(kinds).items():
            if count > KEY_PART_MAX_COUNT:
                raise invalid(f"The KeySchema of an index can have at most {KEY_PART_MAX_COUNT} {kind} key attributes")
    elif len(key) > 2:
        raise invalid("The KeySchema of a local secondary index must have one HASH and one RANGE key attribute")
    elif kinds[1:] == ["HASH"]:
        raise ValidationError("Invalid KeySchema: The second KeySchemaElement is not a RANGE key type")


def _check_local_indexes(request: Json, defined: list[str]) -> None:
    if not request[LOCAL]:
        raise invalid("List of LocalSecondaryIndexes is empty")
    partition, *sort = names(request["KeySchema"])
    if not sort:
        raise invalid(
            "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex"
        )
    for index in request[LOCAL]:
        _check_key(index["KeySchema"], defined)
        index_partition, *index_sort = names(index["KeySchema"])
        if not index_sort:
            raise invalid(f"Index KeySchema does not have a range key for index: {index['IndexName']}")
        if index_partition != partition:
            raise invalid(
                f"Index KeySchema does not have the same leading hash key as table KeySchema for index: "
                f"{index['IndexName']}. index hash key: {index_partition}, table hash key: {partition}"
            )
        _check_projection(index["Projection"])


def check_global_index(index: Json, defined: list[str], *, on_demand: bool) -> None:
    """Check a new global index. *defined* are the attributes that the request defines."""
    _check_key(index["KeySchema"], defined, compound=True)
    _check_projection(index["Projection"])
    check_index_capacity(index, on_demand=on_demand)


def check_index_capacity(index: Json, *, on_demand: bool) -> None:
    """Check that a global index has a provisioned throughput exactly if its table has one."""
    name = index["IndexName"]
    if on_demand and "ProvisionedThroughput" in index:
        raise invalid(
            f"ProvisionedThroughput should not be specified for index: {name} when BillingMode is {ON_DEMAND}"
        )
    if not on_demand and "ProvisionedThroughput" not in index:
        raise invalid(f"ProvisionedThroughput must be specified for index: {name}")


def _check_projection(projection: Json) -> None:
    kind = projection.get("ProjectionType")
    if kind is None:
        raise invalid("Unknown ProjectionType: null")
    if kind != "INCLUDE" and "NonKeyAttributes" in projection:
        raise invalid(f"ProjectionType is {kind}, but NonKeyAttributes is specified")
    if kind == "INCLUDE" and "NonKeyAttributes" not in projection:
        raise invalid("ProjectionType is INCLUDE, but NonKeyAttributes is not specified")
    included: list[str] = projection.get("NonKeyAttributes", [])
    for name, count in Counter(included).items():
        if count > 1:
            raise invalid(f"Duplicate element in NonKeyAttributes: {name}")


def check_index_limits(table: Json) -> None:
    """Check the names and the number of a table's indexes, and how many attributes they project."""
    seen = set()
    for index in all_indexes(table):
        if index["IndexName"] in seen:
            raise invalid(f"Duplicate index name: {index['IndexName']}")
        seen.add(index["IndexName"])
    if len(table.get(LOCAL, ())) > LOCAL_MAX_COUNT:
        raise invalid(f"Number of LocalSecondaryIndexes exceeds per-table limit of {LOCAL_MAX_COUNT}")
    if len(table.get(GLOBAL, ())) > GLOBAL_MAX_COUNT:
        raise invalid(f"GlobalSecondaryIndex count exceeds the per-table limit of {GLOBAL_MAX_COUNT}")
    projected = sum(len(index["Projection"].get("NonKeyAttributes", ())) for index in all_indexes(table))
    if projected > PROJECTED_MAX_COUNT:
        raise invalid(
            f"Number of projected attributes in all indexes exceeds limit of {PROJECTED_MAX_COUNT}, "
            f"number of projected attributes: {projected}"
        )


def _refuse_features(request: Json) -> None:
    stream = request.get("StreamSpecification", {})
    if stream.get("StreamEnabled") and "StreamViewType" not in stream:
        raise invalid("StreamViewType must be specified when StreamEnabled is true")
    if "StreamViewType" in stream and not stream.get("StreamEnabled") and "KeySchema" in request:
        raise invalid("Table is being created with a stream disabled, UpdateViewType should not be specified")
    for member in _UNSUPPORTED:
        if member in request:
            raise unsupported(member)


def check_update(request: Json) -> None:
    """Check what can be checked of an UpdateTable request without its table."""
    _refuse_features(request)
    updates = request.get("GlobalSecondaryIndexUpdates", ())
    if not updates and request.keys().isdisjoint(_UPDATES):
        raise ValidationError(
            "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates or "
            "SSESpecification or ReplicaUpdates is required"
        )
    if "BillingMode" in request:
        check_capacity(request, on_demand=request["BillingMode"] == ON_DEMAND)
    _check_bounds(request)
    seen = set()
    for update in updates:
        actions = [update[action] for action in ("Update", "Create", "Delete") if action in update]
        if not actions:
            raise invalid(
                "One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, "
                "GlobalSecondaryIndexUpdate.Delete must not be null"
            )
        if len(actions) > 1:
            raise invalid("Only one global secondary index action is allowed per GlobalSecondaryIndexUpdate object")
        if (name := actions[0]["IndexName"]) in seen:
            raise invalid(f"Only one global secondary index update per index is allowed simultaneously. Index: {name}")
        seen.add(name)
    if sum(("Create" in update) + ("Delete" in update) for update in updates) > 1:
        raise LimitExceeded(
            "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table"
        )


def merged_tags(tags: dict[str, str], added: list[Json]) -> dict[str, str]:
    """Return the tags of a table with those of a request added."""
    new = {tag["Key"]: tag["Value"] for tag in added}
    if len(new) < len(added):
        raise ValidationError("Duplicate Tag Keys provided as input")
    for part, texts in (("Key", new), ("Value", new.values())):
        for text in filterfalse(_is_tag_text, texts):
            raise ValidationError(f"The Tag {part} provided is invalid, {part}: {text}")
    if any(key.startswith("aws:") for key in new):
        raise ValidationError("Tag keys starting with 'aws:' are reserved for system use")
    if len(merged := tags | new) > TAGS_MAX_COUNT:
        raise invalid(f"A table can have at most {TAGS_MAX_COUNT} tags")
    return merged
