"""Every route of the HTTP API and every operation of the DynamoDB gateway against every kind of token.

The routes come from the application, the operations from the gateway's table, and their requests from botocore's
description of the API. The native port is in ``tests/core/test_operations.py``, and the Redis ports are beside it.
"""

import ssl
from collections.abc import Iterator
from functools import partial
from typing import Any

import botocore.session
import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families
from starlette.routing import Route

from dynafast import AccessDeniedError
from dynafast.dynamodb import operations
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, NODE_DAYS, Authority
from dynafast.testing import Cluster
from dynafast.web.app import make_app
from tests.client.failures import failures_of
from tests.web.conftest import web_of

INVALID = ("missing", "foreign", "expired", "revoked")
VALID = ("admin", "write", "read", "shop-write", "shop-read")
ROUTES = [
    (method, route.path)
    for route in make_app([], None, loopback=True).routes
    if isinstance(route, Route) and route.path != "/"  # the dashboard's own files are public
    for method in sorted(route.methods)
]
OWN, OTHER = "shop1", "hidden"
ARN = "arn:aws:dynamodb:us-east-1:000000000000:table/"
KEY = {"id": {"S": "missing"}}
TABLE = {
    "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
    "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
    "BillingMode": "PAY_PER_REQUEST",
}
NEVER = {"ConditionExpression": "attribute_exists(nothing)"}
MODEL = botocore.session.Session().get_service_model("dynamodb")
STREAMS_MODEL = botocore.session.Session().get_service_model("dynamodbstreams")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, partitions=8, keys=True, options=["--feed", "1h"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def tokens(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    issue = cluster.authority.token
    tokens = {
        name: issue(name, Level[name.removeprefix("shop-").upper()], prefix="shop" if "-" in name else None)
        for name in VALID
    }
    tokens |= {
        "missing": "",
        "foreign": Authority.create(tmp_path_factory.mktemp("ca")).token("admin", Level.ADMIN),
        "expired": issue("expired", Level.ADMIN, days=-1),
        "revoked": issue("revoked", Level.ADMIN),
    }
    cluster.authority.withdraw("revoked")
    cluster.nodes[0].stop()
    cluster.nodes[0].start()
    return tokens


def http_client(cluster: Cluster, url: str) -> httpx.Client:
    trust = ssl.create_default_context(cafile=cluster.authority.folder / AUTHORITY)
    return httpx.Client(base_url=url, verify=trust, timeout=60, trust_env=False)


@pytest.fixture(scope="module")
def web(cluster: Cluster, tokens: dict[str, str]) -> Iterator[httpx.Client]:
    options = ["--ca", cluster.authority.folder / AUTHORITY]
    with web_of(f"tls://{cluster.addresses[0]}", options=options) as url, http_client(cluster, url) as client:
        yield client


@pytest.mark.parametrize(("method", "path"), ROUTES)
def test_every_route_against_every_token(
    cluster: Cluster, web: httpx.Client, tokens: dict[str, str], method: str, path: str
) -> None:
    def ask(name: str, key: str) -> httpx.Response:
        headers = {"Authorization": f"Bearer {tokens[name]}"} if tokens[name] else {}
        params = {"key": key} if path == "/key" or path.startswith("/key/") else {}
        if path == "/changes":
            params = {"existing": "true", "follow": "false"}
        return web.request(method, path.replace("{key:path}", key), params=params, headers=headers)

    with cluster.client(timeout=60) as admin:
        for name in (*INVALID, *VALID):
            for key in (OWN, OTHER):
                admin.put(key.encode(), b"secret", overwrite=True)
                admin.atomic.put(key.encode(), b"secret")
            for key in (OWN, OTHER, "shop-missing"):
                response = ask(name, key)
                foreign = "-" in name and key == OTHER and "key" in path
                if name in INVALID:
                    assert response.status_code == 401, (name, key)
                elif foreign or (name.endswith("read") and method not in ("GET", "HEAD")):
                    assert response.status_code == 403, (name, key)
                else:
                    assert response.status_code in (200, 204, 404), (name, key, response.text)
                    assert "-" not in name or OTHER not in response.text
                    admin.delete(b"shop-missing")
                    continue
                assert "secret" not in response.text
                if key != "shop-missing":
                    assert admin.get(key.encode()).value == admin.atomic.get(key.encode()).value == b"secret"


def test_the_client_refuses_a_read_tokens_write_that_would_change_nothing(cluster: Cluster, tokens: dict) -> None:
    def outcomes(token: str) -> list[str]:
        found = []
        with cluster.client(token=tokens[token], timeout=60) as client:
            items = client.sorted_map(b"missing")
            for call in (partial(client.delete, b"missing"), partial(client.touch, b"missing", 5), items.delete_range):
                try:
                    call()
                except AccessDeniedError as error:
                    found.append(error.code)
            for failed in (failures_of(client.delete_many, [b"missing"]), failures_of(items.delete_many, [b"a"])):
                found += [error.code for error in failed.values()]
        return found

    assert outcomes("write") == []
    assert outcomes("read") == ["forbidden"] * 5


def test_a_refusal_names_the_level_that_the_token_needs(cluster: Cluster, tokens: dict) -> None:
    with cluster.client(token=tokens["read"], timeout=60) as client:
        with pytest.raises(AccessDeniedError, match="needs --may write"):
            client.put(b"key", b"value")
        with pytest.raises(AccessDeniedError, match="needs --may admin"):
            client.compact(at=cluster.addresses[0])


def model_of(operation: str) -> Any:
    return STREAMS_MODEL if operation in STREAMS_MODEL.operation_names else MODEL


def request_for(operation: str, table: str) -> dict[str, Any]:
    """Return a valid request that changes nothing, if the operation has one. Only rights can make it fail then."""
    about = {"TableName": table, "Key": KEY}
    statement = {"Statement": f"DELETE FROM {table} WHERE id = 'missing'"}
    members = about | TABLE | NEVER | statement
    members |= {
        "Statements": [statement],
        "TransactStatements": [statement],
        "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": False},
        "Item": KEY,
        "StreamArn": f"{ARN}{table}/stream/missing",
        "ShardId": "shardId-" + "0" * 29,
        "ShardIteratorType": "LATEST",
        "ShardIterator": f"{ARN}{table}/stream/missing|{'0' * 12}|0|0|0|0",
        "ResourceArn": ARN + table,
        "Tags": [{"Key": "a", "Value": "b"}],
        "TagKeys": ["missing"],
        "TimeToLiveSpecification": {"Enabled": False, "AttributeName": "ttl"},
        "KeyConditions": {"id": {"ComparisonOperator": "EQ", "AttributeValueList": [KEY["id"]]}},
        "RequestItems": {table: {"Keys": [KEY]} if "Get" in operation else [{"DeleteRequest": {"Key": KEY}}]},
        "TransactItems": [{"Get": about} if "Get" in operation else {"ConditionCheck": about | NEVER}],
    }
    shape = model_of(operation).operation_model(operation).input_shape
    return {name: members[name] for name in {*shape.required_members, *(members.keys() & shape.members.keys())}}


@pytest.fixture(scope="module")
def gateway(cluster: Cluster, tokens: dict[str, str]) -> Iterator[Any]:
    with http_client(cluster, cluster.dynamodb().endpoint) as client:

        def ask(name: str, operation: str, request: dict[str, Any]) -> tuple[str, str]:
            headers = {
                "X-Amz-Target": f"{model_of(operation).metadata['targetPrefix']}.{operation}",
                "Authorization": f"AWS4-HMAC-SHA256 Credential={tokens[name]}/20260101/us-east-1/dynamodb/aws4_request",
            }
            response = client.post("/", json=request, headers=headers)
            assert response.status_code < 500, response.text
            if '"Code":"AccessDenied"' in response.text:  # a batch refuses each statement by itself
                return "AccessDeniedException", response.text
            return response.json().get("__type", "").rpartition("#")[2], response.text

        yield ask


@pytest.mark.parametrize("operation", operations.names())
def test_every_operation_of_the_gateway_against_every_token(gateway: Any, operation: str) -> None:
    writes = not any(word in operation for word in ("Get", "Query", "Scan", "Describe", "List"))
    own, other = f"{OWN}{operation}", f"{OTHER}{operation}"
    for table in (own, other):
        assert gateway("admin", "CreateTable", {"TableName": table, **TABLE})[0] == ""
    for name in (*INVALID, *reversed(VALID)):
        for table in (other, own):
            request = request_for(operation, table)
            error, text = gateway(name, operation, request)
            foreign = "-" in name and OTHER in repr(request)
            if name in INVALID:
                assert error == "UnrecognizedClientException", (name, text)
            else:
                assert (error == "AccessDeniedException") == (foreign or (writes and "read" in name)), (name, text)
                assert foreign or "-" not in name or OTHER not in text


@pytest.mark.parametrize("operation", ["ExecuteStatement", "BatchExecuteStatement", "ExecuteTransaction"])
def test_a_select_needs_only_the_right_to_read_its_table(gateway: Any, operation: str) -> None:
    for table, expected in ((f"{OWN}Select{operation}", ""), (f"{OTHER}Select{operation}", "AccessDeniedException")):
        gateway("admin", "CreateTable", {"TableName": table, **TABLE})
        gateway("admin", "PutItem", {"TableName": table, "Item": {"id": {"S": "a"}, "text": {"S": "secret"}}})
        select = {"Statement": f"SELECT * FROM {table} WHERE id = 'a'"}
        error, text = gateway("shop-read", operation, select | {"Statements": [select], "TransactStatements": [select]})
        assert (error, "secret" in text) == (expected, not expected)


def test_a_valid_token_reads_when_the_certificate_of_a_gateway_expires(
    cluster: Cluster, tokens: dict[str, str]
) -> None:
    with http_client(cluster, cluster.dynamodb().endpoint) as client:
        refused, text = (
            client.get("/metrics", headers={"Authorization": f"Bearer {tokens[name]}"}).text
            for name in ("foreign", "shop-read")
        )
    assert "expiry" not in refused
    [family] = text_string_to_metric_families(text[text.index("# HELP dynafast_https_certificate_expiry_seconds") :])
    assert [round(sample.value / 86_400) for sample in family.samples] == [NODE_DAYS]
