"""``dynafast dynamodb`` as a process: HTTP, its bounds, tokens, and a node of its own."""

import os
import signal
import socket
import subprocess
import sys
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import boto3
import httpx
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from prometheus_client.parser import text_string_to_metric_families

from bench.machine import children
from dynafast._ext.dynamodb.connections import HEADERS_MAX
from dynafast.cli.main import main
from dynafast.dynamodb.serving.bodies import BODY_MAX
from dynafast.http.clients import CLIENTS_MAX
from dynafast.protocol.access import Level
from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster, Gateway, dynafast_dynamodb  # noqa: F401 - the fixture
from tests.cluster.load import eventually
from tests.dynamodb.gateway import KEY, STREAM, check_scans_of_a_small_table, create, error_of, headers, refused

ONCE = Config(retries={"total_max_attempts": 1})


@pytest.fixture(scope="module")
def gateway() -> Iterator[Gateway]:
    with Cluster(1, durability="interval") as cluster:
        yield cluster.dynamodb()


@pytest.fixture
def http(gateway: Gateway) -> Iterator[httpx.Client]:
    with httpx.Client(base_url=gateway.endpoint, headers=headers("ListTables"), timeout=20) as client:
        yield client


def test_a_scan_that_skips_empty_shards_finds_every_item(gateway: Gateway) -> None:
    check_scans_of_a_small_table(boto3.client("dynamodb", **gateway.boto3_options))


def test_responses_and_errors_have_a_checksum_and_an_id_of_their_own(http: httpx.Client) -> None:
    responses = [http.post("/", content=body) for body in (b"{}", b"{")]
    assert [response.status_code for response in responses] == [200, 400]
    for response in responses:
        assert int(response.headers["x-amz-crc32"]) == zlib.crc32(response.content)
        assert response.headers["content-type"] == "application/x-amz-json-1.0"
    assert len({response.headers["x-amzn-requestid"] for response in responses}) == 2
    assert http.get("/").status_code == 200


@pytest.mark.parametrize(
    ("changes", "body", "error"),
    [
        ({}, b"", "SerializationException"),
        ({}, b'{"Limit": "\xff"}', "SerializationException"),
        pytest.param({}, b"[" * 100_000, "SerializationException", id="nested"),
        ({"X-Amz-Target": "DynamoDB_20111205.ListTables"}, b"{}", "UnknownOperationException"),
        ({"X-Amz-Target": "DynamoDB_20120810.Sing"}, b"{}", "UnknownOperationException"),
        ({"X-Amz-Target": "DynamoDBStreams_20120810.ListTables"}, b"{}", "UnknownOperationException"),
        ({"Host": "rebound.example:8000"}, b"{}", "AccessDeniedException"),
        ({"Origin": "http://other.example"}, b"{}", "AccessDeniedException"),
        ({"Sec-Fetch-Site": "cross-site"}, b"{}", "AccessDeniedException"),
    ],
)
def test_bad_requests_are_refused(http: httpx.Client, changes: dict[str, str], body: bytes, error: str) -> None:
    assert error_of(http.post("/", content=body, headers=changes)) == (400, error)


def test_a_request_needs_credentials(http: httpx.Client) -> None:
    del http.headers["Authorization"]
    assert error_of(http.post("/", content=b"{}")) == (400, "MissingAuthenticationTokenException")


def test_bodies_are_bounded_and_refused_ones_take_no_room(http: httpx.Client) -> None:
    assert http.post("/", content=b" " * (BODY_MAX + 1)).status_code == 413
    for _ in range(5):  # more than all requests in flight may have
        assert http.post("/", content=iter([b" " * BODY_MAX, b"{}"])).status_code == 413
    assert http.post("/", content=b"{}".ljust(BODY_MAX)).status_code == 200


def test_endless_headers_close_the_connection(gateway: Gateway) -> None:
    with socket.create_connection(parse_address(gateway.address), timeout=20) as connection, suppress(ConnectionError):
        connection.sendall(b"POST / HTTP/1.1\r\nX-Long: " + b"a" * HEADERS_MAX)
        assert connection.recv(1) == b""


def test_a_retry_is_applied_once_and_a_new_request_again(gateway: Gateway, http: httpx.Client) -> None:
    with closing(boto3.client("dynamodb", **gateway.boto3_options)) as client:
        create(client, "visits")
    request = {
        "TableName": "visits",
        "Key": KEY,
        "UpdateExpression": "ADD n :one",
        "ExpressionAttributeValues": {":one": {"N": "1"}},
        "ReturnValues": "UPDATED_NEW",
    }
    responses = [
        http.post("/", json=request, headers=headers("UpdateItem") | {"amz-sdk-invocation-id": id}) for id in "aab"
    ]
    assert [response.json()["Attributes"]["n"]["N"] for response in responses] == ["1", "1", "2"]


def test_the_fixture_points_boto3_at_a_gateway(dynafast_dynamodb: Gateway) -> None:  # noqa: F811
    with closing(boto3.Session().client("dynamodb")) as client:
        assert client.meta.endpoint_url == dynafast_dynamodb.endpoint
        assert client.list_tables()["TableNames"] == []


def test_each_request_has_the_rights_of_its_token() -> None:
    with Cluster(1, durability="interval", keys=True) as cluster:
        gateway = cluster.dynamodb()
        assert gateway.endpoint.startswith("https://")

        def client(**options: str) -> Any:
            return closing(boto3.client("dynamodb", config=ONCE, **gateway.boto3_options | options))

        shop = cluster.authority.token("shop", Level.WRITE, prefix="shop-")
        with client() as admin, client(aws_access_key_id="any", aws_session_token=shop) as writer:
            create(admin, "payroll")
            admin.put_item(TableName="payroll", Item=KEY)
            create(writer, "shop-carts")
            writer.put_item(TableName="shop-carts", Item=KEY)
            writer.transact_write_items(TransactItems=[{"Put": {"TableName": "shop-carts", "Item": KEY}}])
            assert writer.list_tables()["TableNames"] == ["shop-carts"]
            with refused("AccessDeniedException"):
                writer.get_item(TableName="payroll", Key=KEY)
            with refused("AccessDeniedException"):
                writer.describe_table(TableName="payroll")
            with client(aws_access_key_id=cluster.authority.token("report", Level.READ)) as reader:
                assert reader.scan(TableName="payroll")["Items"] == [KEY]
                with refused("AccessDeniedException"):
                    reader.delete_item(TableName="payroll", Key=KEY)

            context = httpx.create_ssl_context()
            context.load_verify_locations(gateway.boto3_options["verify"])
            with httpx.Client(verify=context, headers=headers("DescribeLimits")) as http:
                for guess in range(CLIENTS_MAX + 1):  # wrong tokens crowd out nobody
                    response = http.post(gateway.endpoint, json={}, headers={"X-Amz-Security-Token": str(guess)})
                    assert error_of(response) == (400, "UnrecognizedClientException")

                scraped = [
                    http.get(f"{gateway.endpoint}/metrics", headers={"Authorization": f"Bearer {token}"}).status_code
                    for token in ("guess", shop)
                ]
                assert scraped == [400, 200]

            def is_revoked() -> bool:
                try:
                    writer.get_item(TableName="shop-carts", Key=KEY)
                except ClientError as error:
                    return error.response["Error"]["Code"] == "UnrecognizedClientException"
                return False

            at = "tls://" + cluster.nodes[0].address.removeprefix("tls://")
            assert main(["certs", "revoke", "shop", "--from", str(cluster.authority.folder), "--at", at]) == 0
            eventually(is_revoked, "the revoked token is refused")
            gateway.stop()  # with idle TLS connections
        assert "ERROR" not in gateway.log
        assert shop not in gateway.log


@contextmanager
def with_node(data: Path) -> Iterator[tuple[subprocess.Popen[str], Any, int]]:
    """Run a gateway with a node of its own; yield its process, a client, and the id of the node's process."""
    command = [sys.executable, "-m", "dynafast", "dynamodb", "--listen", "127.0.0.1:0", "--data", str(data)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            word, endpoint = process.stdout.readline().split()
            assert word == "ready"
            (node,) = children(process.pid)
            with closing(boto3.client("dynamodb", endpoint_url=endpoint, config=ONCE)) as client:
                yield process, client, node
        finally:
            process.kill()


def has_ended(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    return True


def test_workers_share_a_port_and_their_metrics_and_are_supervised() -> None:
    with Cluster(1, durability="interval") as cluster:
        gateway = cluster.dynamodb("--workers", "2")
        workers = children(gateway.pid)
        assert len(workers) == 2

        def send(count: int, operation: str) -> None:
            for _ in range(count):  # each on a new connection
                with closing(HTTPConnection(gateway.address, timeout=20)) as connection:
                    connection.request("POST", "/", b"{}", headers(operation))
                    connection.getresponse().read()

        def counted(name: str, **labels: str) -> float:
            families = text_string_to_metric_families(httpx.get(f"{gateway.endpoint}/metrics", timeout=20).text)
            samples = [sample for family in families for sample in family.samples]
            (value,) = [one.value for one in samples if (one.name, one.labels) == (f"dynafast_dynamodb_{name}", labels)]
            return value

        def written(pid: int) -> int:
            return int(Path(f"/proc/{pid}/io").read_text().split()[3])

        before = list(map(written, workers))
        send(60, "DescribeLimits")
        send(2, "GetItem")
        send(3, "Sing")
        assert all(written(pid) > was + 1000 for pid, was in zip(workers, before, strict=True))
        assert counted("requests_total", operation="GetItem", outcome="refused") == 2
        assert counted("requests_total", operation="unknown", outcome="refused") == 3

        os.kill(workers[0], signal.SIGKILL)
        eventually(lambda: "worker.died" in gateway.log, "the worker has ended")
        send(10, "DescribeLimits")  # the other one takes all connections
        eventually(lambda: gateway.log.count("worker.ready") == 3, "the worker is back")
        send(30, "DescribeLimits")
        assert counted("requests_total", operation="DescribeLimits", outcome="ok") == 100
        assert counted("request_duration_seconds_bucket", operation="DescribeLimits", le="+Inf") == 100

        command = [sys.executable, "-m", "dynafast", "dynamodb", "--workers", "2", "--listen", gateway.address]
        second = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        assert (second.returncode, "in use" in second.stderr) == (2, True), second.stderr

        workers = children(gateway.pid)
        os.kill(gateway.pid, signal.SIGKILL)
        eventually(lambda: all(map(has_ended, workers)), "the workers have ended with their supervisor")


def test_a_stream_is_refused_with_the_setting_that_the_cluster_lacks(gateway: Gateway) -> None:
    with closing(boto3.client("dynamodb", **gateway.boto3_options, config=ONCE)) as client:
        create(client, "unstreamed")
        with pytest.raises(ClientError, match=r"ValidationException.*--feed"):
            client.update_table(TableName="unstreamed", StreamSpecification=STREAM)
        client.delete_table(TableName="unstreamed")


def test_a_gateway_and_its_own_node_end_together_and_keep_the_data(tmp_path: Path) -> None:
    with with_node(tmp_path) as (process, client, node):
        create(client, "kept", StreamSpecification=STREAM)
        client.put_item(TableName="kept", Item=KEY)
        process.kill()
        eventually(lambda: has_ended(node), "the node has ended")
    with with_node(tmp_path) as (process, client, node):
        assert client.get_item(TableName="kept", Key=KEY)["Item"] == KEY
        os.kill(node, signal.SIGKILL)
        assert process.wait(20) == 70
    with with_node(tmp_path) as (process, client, node):
        process.terminate()
        assert process.wait(20) == 0
        assert has_ended(node)


@pytest.mark.parametrize(
    ("arguments", "remedy"),
    [
        (["--listen", "0.0.0.0:0"], "--trusted-network"),
        (["--listen", "0.0.0.0:0", "--ca", "authority.crt"], "--certs"),
        (["--data", "data", "--at", "127.0.0.1:1"], "choose one"),
        (["--listen", "127.0.0.1:0", "--at", "tls://127.0.0.1:1"], "ca must be given"),
        (["--listen", "127.0.0.1:0", "--at", "tls://127.0.0.1:1", "--workers", "2"], "ca must be given"),
        (["--workers", "0"], "auto or a number"),
    ],
)
def test_unsafe_or_contradictory_options_are_refused(arguments: list[str], remedy: str, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "dynafast", "dynamodb", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=30, check=False)
    assert (done.returncode, remedy in done.stderr) == (2, True), done.stderr


def test_without_the_extra_the_command_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delitem(sys.modules, "dynafast.dynamodb.serving.server", raising=False)
    monkeypatch.delitem(sys.modules, "dynafast.cli.gateway", raising=False)
    monkeypatch.setitem(sys.modules, "uvloop", None)
    assert main(["dynamodb"]) == 2
    assert "pip install botocore httptools lark orjson uvloop" in capsys.readouterr().err
