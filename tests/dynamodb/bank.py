"""A table of accounts, and requests to it that a client may send twice."""

import uuid

import orjson

from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.memory import Memory
from dynafast.dynamodb.operations import perform
from tests.dynamodb.service import item, key_schema, placeholders

NAMED = {"TableName": "bank"}
TABLE = {
    **NAMED,
    "BillingMode": "PAY_PER_REQUEST",
    "KeySchema": key_schema("id"),
    "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
}
ARN = {"ResourceArn": "arn:aws:dynamodb:us-east-1:000000000000:table/bank"}
ADA = {**NAMED, "Key": item(id="ada")}
ADD = {**ADA, "UpdateExpression": "ADD n :one", **placeholders(one=1)}
WITHDRAW = {**ADD, "ConditionExpression": "attribute_exists(id)"}
TRANSFER = {"TransactItems": [{"Update": WITHDRAW}, {"Put": {**NAMED, "Item": item(id="bob")}}]}
PUT = ("PutItem", {**NAMED, "Item": item(id="ada", n=7)})
DELETE = ("DeleteItem", ADA)
DROP, CREATE = ("DeleteTable", NAMED), ("CreateTable", TABLE)
TAG = ("TagResource", {**ARN, "Tags": [{"Key": "team", "Value": "red"}]})
UNTAG = ("UntagResource", {**ARN, "TagKeys": ["team"]})


def ttl(enabled):
    return "UpdateTimeToLive", {**NAMED, "TimeToLiveSpecification": {"Enabled": enabled, "AttributeName": "until"}}


def protect(enabled):
    return "UpdateTable", {**NAMED, "DeletionProtectionEnabled": enabled}


def code(body):
    return body.get("__type", "#ok").partition("#")[2]


class Bank(Memory):
    def __init__(self):
        super().__init__()
        self.send(*CREATE)

    def send(self, operation, request, id=None):
        try:
            body = self.run(perform(self.context(id or uuid.uuid4().hex), operation, request))
        except ApiError as error:
            body = error.body()
        return orjson.loads(orjson.dumps(body))


# What comes before a request, the request and its outcome, and what comes before its copy.
COPIES = {
    "put": ([], PUT, "ok", [DELETE]),
    "delete": ([PUT], ("DeleteItem", {**ADA, "ReturnValues": "ALL_OLD"}), "ok", [PUT]),
    "delete of nothing": ([], DELETE, "ok", [PUT]),
    "removal from nothing": ([], ("UpdateItem", {**ADA, "UpdateExpression": "REMOVE n"}), "ok", [PUT]),
    "failed condition": ([], ("UpdateItem", WITHDRAW), "ConditionalCheckFailedException", [PUT]),
    "wrong type": (
        [("PutItem", {**NAMED, "Item": item(id="ada", n="text")})],
        ("UpdateItem", ADD),
        "ValidationException",
        [PUT],
    ),
    "batch": (
        [],
        ("BatchWriteItem", {"RequestItems": {"bank": [{"DeleteRequest": {"Key": ADA["Key"]}}]}}),
        "ok",
        [PUT],
    ),
    "canceled": ([], ("TransactWriteItems", TRANSFER), "TransactionCanceledException", [PUT]),
    "committed": ([PUT], ("TransactWriteItems", TRANSFER), "ok", [DELETE]),
    "deleted by a transaction": ([], PUT, "ok", [("TransactWriteItems", {"TransactItems": [{"Delete": ADA}]})]),
    "delete table": ([], DROP, "ok", [CREATE]),
    "delete no table": ([DROP], DROP, "ResourceNotFoundException", [CREATE]),
    "delete protected table": ([protect(True)], DROP, "ValidationException", [protect(False)]),
    "create table": ([DROP], CREATE, "ok", [DROP]),
    "create existing table": ([], CREATE, "ResourceInUseException", [DROP]),
    "update table": ([], protect(True), "ok", [protect(False)]),
    "enable ttl": ([], ttl(True), "ok", [ttl(False)]),
    "tag": ([], TAG, "ok", [UNTAG]),
    "untag nothing": ([], UNTAG, "ok", [TAG]),
}
