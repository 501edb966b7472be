"""The API without HTTP or a cluster, and short ways to write its values."""

from typing import Any

import orjson

from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.memory import Memory
from dynafast.dynamodb.operations import perform

Json = dict[str, Any]


def key_schema(*names: str) -> list[Json]:
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


TABLE = {
    "TableName": "things",
    "BillingMode": "PAY_PER_REQUEST",
    "KeySchema": key_schema("pk", "sk"),
    "AttributeDefinitions": [
        {"AttributeName": name, "AttributeType": kind}
        for name, kind in {"pk": "S", "sk": "N", "gk": "S", "lk": "S"}.items()
    ],
    "GlobalSecondaryIndexes": [
        {"IndexName": "global", "KeySchema": key_schema("gk", "sk"), "Projection": {"ProjectionType": "KEYS_ONLY"}}
    ],
    "LocalSecondaryIndexes": [
        {"IndexName": "local", "KeySchema": key_schema("pk", "lk"), "Projection": {"ProjectionType": "KEYS_ONLY"}}
    ],
}


def wire(value: Any) -> Json:
    """A string, integer, list, dictionary or set of strings as an attribute value."""
    if isinstance(value, dict):
        return {"M": item(**value)}
    if isinstance(value, list):
        return {"L": [wire(element) for element in value]}
    if isinstance(value, set):
        return {"SS": sorted(value)}
    return {"S": value} if isinstance(value, str) else {"N": str(value)}


def item(**attributes: Any) -> Json:
    return {name: wire(value) for name, value in attributes.items()}


def placeholders(**values: Any) -> Json:
    return {"ExpressionAttributeValues": {f":{name}": wire(value) for name, value in values.items()}} if values else {}


class Service:
    """An endpoint in memory that has `TABLE`."""

    def __init__(self) -> None:
        self.memory = Memory()
        assert "TableDescription" in self.send("CreateTable", TABLE)

    def send(self, operation: str, request: Any, request_id: str | None = None) -> Json:
        """The body of the response, which may be an error. Both pass through JSON."""
        context = self.memory.context(request_id)
        try:
            body = self.memory.run(perform(context, operation, orjson.loads(orjson.dumps(request))))
        except ApiError as error:
            body = error.body()
        return orjson.loads(orjson.dumps(body))

    def call(self, operation: str, **request: Any) -> Json:
        body = self.send(operation, {"TableName": "things", **request})
        assert "__type" not in body, body
        return body

    def refusal(self, operation: str, **request: Any) -> str:
        body = self.send(operation, {"TableName": "things", **request})
        assert body.get("__type", "").endswith("#ValidationException"), body
        return body["message"]


def entry(text, *parameters, **more):
    return {"Statement": text, **({"Parameters": list(map(wire, parameters))} if parameters else {}), **more}
