"""Requests and responses for tests that reach the gateway over HTTP."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx
import pytest
from botocore.exceptions import ClientError


def echo(request):
    """Respond with the path and the body. The path /silent gets no response, and /early one before its body."""
    if request.path == b"/silent":
        yield lambda _done: None
    body = b""
    while request.path != b"/early":
        body += request.take()
        if request.arrived is not None:
            break
        yield None
    yield lambda done: asyncio.get_running_loop().call_soon(done, None, None)
    return 200, b"", b"<%b %b>" % (request.path, body)


def post(path: str, body: bytes, lines: str = "") -> bytes:
    return f"POST {path} HTTP/1.1\r\n{lines}Content-Length: {len(body)}\r\n\r\n".encode() + body


KEY = {"id": {"S": "a"}}
STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}


def create(client: Any, name: str, **more: Any) -> None:
    client.create_table(
        TableName=name,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
        **more,
    )


def check_scans_of_a_small_table(client: Any) -> None:
    """Most shards of the table are empty, and each scan must find the item that has just filled one."""
    create(client, "small")
    ids = [str(number) for number in range(8)]
    for count, id in enumerate(ids, 1):
        client.put_item(TableName="small", Item={"id": {"S": id}})
        assert sorted(one["id"]["S"] for one in client.scan(TableName="small")["Items"]) == ids[:count]
    pages = client.get_paginator("scan").paginate(TableName="small", Limit=1)
    assert sorted(one["id"]["S"] for page in pages for one in page["Items"]) == ids
    client.delete_table(TableName="small")


def headers(operation: str) -> dict[str, str]:
    return {
        "X-Amz-Target": f"DynamoDB_20120810.{operation}",
        "Content-Type": "application/x-amz-json-1.0",
        "Authorization": "AWS4-HMAC-SHA256 Credential=key/20260101/eu-west-1/dynamodb/aws4_request, Signature=0",
    }


def error_of(response: httpx.Response) -> tuple[int, str]:
    return response.status_code, response.json()["__type"].partition("#")[2]


@contextmanager
def refused(code: str) -> Iterator[None]:
    with pytest.raises(ClientError) as raised:
        yield
    assert raised.value.response["Error"]["Code"] == code
