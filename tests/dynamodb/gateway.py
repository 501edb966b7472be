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
