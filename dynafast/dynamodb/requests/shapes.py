"""Validation of requests against botocore's model of the service: JSON types, required members, bounds and enums.

Amazon words some of these errors differently from region to region; these are the forms that most regions use.
Attribute values are left to `values`, which visits them anyway.
"""

import gzip
import re
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from dynafast._ext.dynamodb.shapes import FAULTS_MAX, Shape
from dynafast.dynamodb.errors import ValidationError, detected, wrong_json_type

SHOWN_MAX = 1000  # elements of a list that a message repeats
_JSON_TYPES: dict[str, tuple[type, ...]] = {
    "structure": (dict,),
    "map": (dict,),
    "list": (list,),
    "string": (str,),
    "blob": (str,),
    "boolean": (bool,),
    "integer": (int,),
    "long": (int,),
    "double": (int, float),
    "timestamp": (int, float),
}
# Where the service differs from its model. Enums are in the order of its messages; None leaves one to the handler.
_CORRECTIONS: dict[str, dict[str, Any]] = {
    "ScalarAttributeType": {"enum": ["B", "N", "S"]},
    "ProjectionType": {"enum": ["ALL", "INCLUDE", "KEYS_ONLY"]},
    "Select": {"enum": ["SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES"]},
    "ComparisonOperator": {"enum": None},
    "ConditionalOperator": {"enum": None},
    "BatchWriteItemRequestMap": {"min": None},
    "WriteRequests": {"min": None, "max": None},
}
_ENUM_ORDER = ("ReturnConsumedCapacity", "ReturnValues", "ReturnItemCollectionMetrics")
_is_table_name = re.compile(r"[a-zA-Z0-9_.-]{3,255}|arn:.{1,1020}").fullmatch


class Fault(NamedTuple):
    """A broken constraint. ``is_bound``: a length, range or pattern of the model."""

    value: Any
    constraint: str
    is_bound: bool = False
    path: tuple[str, ...] = ()

    def __str__(self) -> str:
        if self.path == ("ReturnValues",):  # misspelt as by Amazon
            return (
                "Failed to satisfy constraint: Member must satisfy enum value set: [ALL_OLD, UPDATED_OLD, ALL_NEW, "
                "UPDATE_NEW, NONE]"
            )
        value = "null" if self.value is None else f"'{_shown(self.value)}'"
        path = ".".join(step[:1].lower() + step[1:] for step in self.path)
        return f"Value {value} at '{path}' failed to satisfy constraint: Member must {self.constraint}"


def _shown(value: Any) -> str:
    if isinstance(value, list):
        return "[" + ", ".join(map(_shown_element, value[:SHOWN_MAX])) + "]"
    return _shown_element(value)


def _shown_element(value: Any) -> str:
    match value:
        case {"AttributeName": str(name), "KeyType": str(kind)}:
            return f"KeySchemaElement(attributeName={name}, keyType={kind})"
        case dict() | list():
            try:
                return orjson.dumps(value).decode()
            except orjson.JSONEncodeError:  # nested too deeply
                return "..."
    return str(value)


def _load_model(service: str) -> dict[str, Any]:
    """Read the model from botocore's files: importing botocore would cost 30 MB."""
    spec = find_spec("botocore")
    if spec is None or spec.origin is None:
        raise ModuleNotFoundError("No module named 'botocore'", name="botocore")
    path = min(Path(spec.origin).with_name("data").glob(f"{service}/2012-08-10/service-2.json*"))
    model: dict[str, Any] = orjson.loads(
        gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
    )
    return model


def table_name_faults(name: str) -> list[Fault]:
    """What is wrong with a table's name. An ARN passes."""
    if _is_table_name(name):
        return []
    if len(name) < 3:
        return [Fault(name, "have length greater than or equal to 3")]
    if len(name) > 255:
        return [Fault(name, "have length less than or equal to 255")]
    return [Fault(name, "satisfy regular expression pattern: [a-zA-Z0-9_.-]+")]


def _compile(shapes: dict[str, Any], name: str) -> Shape | None:
    if name == "AttributeValue":
        return None
    shape = shapes[name] | _CORRECTIONS.get(name, {})
    inner = shape.get("member") or shape.get("value")
    return Shape(
        shape,
        _JSON_TYPES[shape["type"]],
        _pattern(shape),
        {name: _compile(shapes, member["shape"]) for name, member in shape.get("members", {}).items()},
        inner and _compile(shapes, inner["shape"]),
        table_name_faults if name == "TableArn" else None,
        wrong_json_type,
    )


def _pattern(shape: dict[str, Any]) -> re.Pattern[str] | None:
    try:
        return re.compile(shape["pattern"]) if "pattern" in shape else None
    except re.error:  # the model's patterns are Java's
        return None


_MODEL, _STREAMS_MODEL = _load_model("dynamodb"), _load_model("dynamodbstreams")


@cache
def _shape_of(operation: str) -> Any:
    model = _STREAMS_MODEL if operation in _STREAMS_MODEL["operations"] else _MODEL
    return _compile(model["shapes"], model["operations"][operation]["input"]["shape"])


def _faults(operation: str, request: Any) -> list[Fault]:
    return list(map(Fault._make, faults)) if (faults := _shape_of(operation).faults(request)) else []


def validate_table_request(operation: str, request: Any) -> None:
    """Refuse a request that does not fit the model, as for tables, streams and statements. Nulls are removed."""
    faults = _faults(operation, request)
    if operation == "CreateTable" and not faults and len(request.get("KeySchema", ())) > 2:
        faults = [Fault(request["KeySchema"], "have length less than or equal to 2", path=("KeySchema",))]
    if any(fault.path == ("TableName",) and fault.value is None for fault in faults):
        raise ValidationError("The parameter 'TableName' is required but was not present in the request")
    if faults:
        raise detected(*map(str, faults[:FAULTS_MAX]))


def validate_item_request(operation: str, request: Any) -> None:
    """Likewise for the operations on items. They report broken bounds first, alone, and without the value."""
    faults = _faults(operation, request)
    if not faults:
        return
    if operation.startswith("Batch") and "RequestItems" not in request:
        raise ValidationError(f"The requestItems parameter is required for {operation}")
    if bounds := sorted((fault for fault in faults if fault.is_bound), key=lambda fault: fault.path):
        messages = [
            f"Value at '{'.'.join(fault.path)}' failed to satisfy constraint: Member must {fault.constraint}"
            for fault in bounds
        ]
        raise detected(*messages[:FAULTS_MAX])
    faults.sort(key=lambda fault: _ENUM_ORDER.index(fault.path[0]) if fault.path[0] in _ENUM_ORDER else -1)
    if operation == "UpdateItem":  # reports one
        faults = [fault for fault in faults if fault.path[0] != "ReturnConsumedCapacity"][:1] or faults
    raise detected(*map(str, faults[:FAULTS_MAX]))
