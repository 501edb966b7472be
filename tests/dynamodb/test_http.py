"""The gateway's HTTP, as load balancers and SDKs use it."""

import gzip
import http.client
import socket
import zlib
from collections.abc import Iterator
from contextlib import closing, suppress

import boto3
import httpx
import pytest
from botocore.config import Config

from dynafast._ext.dynamodb.connections import HEADERS_MAX
from dynafast.dynamodb.serving.bodies import BODY_MAX
from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster, Gateway
from tests.cluster.load import eventually
from tests.dynamodb.gateway import KEY, create, error_of, headers

REQUEST = b'{"Limit": 5}'
UPGRADE = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n"


@pytest.fixture(scope="module")
def gateway():
    with Cluster(1, durability="interval") as cluster:
        yield cluster.dynamodb()


def post(gateway, body, operation="ListTables", **more):
    more = {name.replace("_", "-"): value for name, value in more.items()}
    return httpx.post(gateway.endpoint, content=body, headers=headers(operation) | more, timeout=60)


def raw(lines="Host: localhost\r\n", version="1.1", body=REQUEST, framing=None):
    lines += "".join(f"{name}: {value}\r\n" for name, value in headers("ListTables").items())
    return f"POST / HTTP/{version}\r\n{lines}{framing or f'Content-Length: {len(body)}'}\r\n\r\n".encode() + body


def statuses(gateway: Gateway, *requests: bytes) -> Iterator[int]:
    """Send requests over one connection, one after the other, until it is closed."""
    with socket.create_connection(parse_address(gateway.address), timeout=60) as link, suppress(ConnectionError):
        for request in requests:
            link.sendall(request)
            with closing(http.client.HTTPResponse(link)) as response:
                response.begin()
                response.read()
                yield response.status


@pytest.mark.parametrize(
    ("encoding", "body"),
    [
        ("gzip", gzip.compress(REQUEST)),
        ("GZip", gzip.compress(REQUEST[:5]) + gzip.compress(REQUEST[5:])),
        ("deflate", zlib.compress(REQUEST)),
        ("identity", REQUEST),
        ("gzip", gzip.compress(REQUEST.ljust(BODY_MAX), 1)),
    ],
    ids=["gzip", "two members", "deflate", "identity", "largest"],
)
def test_a_body_may_be_compressed(gateway, encoding, body):
    assert "TableNames" in post(gateway, body, Content_Encoding=encoding).json()


@pytest.mark.parametrize(
    ("encoding", "body"),
    [
        ("br", REQUEST),
        ("gzip", REQUEST),
        ("gzip", b""),
        ("gzip", gzip.compress(REQUEST)[:-1]),
        ("gzip", gzip.compress(REQUEST) + b"junk"),
        ("gzip", gzip.compress(b"") * 2000 + gzip.compress(REQUEST)),
    ],
    ids=["unknown", "plain", "empty", "truncated", "junk", "many members"],
)
def test_a_body_must_match_its_encoding(gateway, encoding, body):
    assert error_of(post(gateway, body, Content_Encoding=encoding)) == (400, "SerializationException")


def test_a_body_is_bounded_after_decompression(gateway):
    for body in (gzip.compress(REQUEST.ljust(BODY_MAX + 1), 1), gzip.compress(b" " * 2**20) * 1000):
        assert post(gateway, body, Content_Encoding="gzip").status_code == 413


def test_an_offer_to_upgrade_is_ignored(gateway):
    chunked = raw(
        UPGRADE, body=b"%x\r\n%b\r\n0\r\n\r\n" % (len(REQUEST), REQUEST), framing="Transfer-Encoding: chunked"
    )
    assert list(statuses(gateway, raw(UPGRADE), chunked, raw(UPGRADE, body=b"{"), raw())) == [200, 200, 400, 200]


def test_the_host_may_be_absent_or_in_any_case(gateway):
    requests = raw("Host: LocalHost:80\r\n"), raw("Host: Other.example\r\n"), raw("", "1.0")
    assert list(statuses(gateway, *requests)) == [200, 400, 200]
    assert list(statuses(gateway, b"OPTIONS / HTTP/1.0\r\n\r\n")) == [200]


@pytest.mark.parametrize("line", ["X-Long: " + "a" * 1000 + "\r\n", "a: b\r\n"], ids=["long", "short"])
def test_complete_headers_are_bounded_too(gateway, line):
    legal, excessive = (raw(line * ((HEADERS_MAX + more) // len(line))) for more in (-1100, 1100))
    assert list(statuses(gateway, legal, excessive)) == [200]


def test_endpoint_discovery_leads_back_to_the_gateway(gateway):
    config = Config(endpoint_discovery_enabled=True, retries={"total_max_attempts": 1})
    with closing(boto3.client("dynamodb", config=config, **gateway.boto3_options)) as client:
        create(client, "discovered")
        client.put_item(TableName="discovered", Item=KEY)
        assert client.describe_endpoints()["Endpoints"][0]["Address"] == gateway.endpoint
    behind_tls = post(gateway, b"{}", "DescribeEndpoints", X_Forwarded_Proto="https")
    assert behind_tls.json()["Endpoints"][0]["Address"] == gateway.address


def test_the_health_check_fails_while_no_node_responds():
    with Cluster(1, durability="interval") as cluster:
        gateway = cluster.dynamodb()

        def health():
            return httpx.get(gateway.endpoint, timeout=60).status_code

        assert health() == 200
        cluster.nodes[0].kill()
        assert health() == 503
        cluster.nodes[0].start()
        eventually(lambda: health() == 200, "the gateway is healthy again")
