"""Keys, metrics and readiness over HTTP, from a real cluster."""

import asyncio
import base64
import json
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import tracemalloc
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families
from starlette.datastructures import Headers

from dynafast.http.origins import is_foreign
from dynafast.protocol.access import Level
from dynafast.protocol.limits import VALUE_MAX
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from dynafast.web.responses import streamed
from tests.cluster.load import eventually
from tests.web.conftest import web_of, web_process

ROOT = Path(__file__).parents[2]
METRIC = re.compile(r"\bdynafast_[a-z_]+")


def test_a_value_comes_back_as_it_was_put_and_is_gone_after_a_delete(http: httpx.Client) -> None:
    value = bytes(range(256))
    assert http.get("/keys/a%2Fb%00%ff").status_code == 404
    assert http.put("/keys/a%2Fb%00%ff", content=value).status_code == 204
    found = http.get("/keys/a%2Fb%00%ff")
    assert (found.status_code, found.content) == (200, value)
    assert found.headers["content-type"] == "application/octet-stream"
    assert http.head("/keys/a%2Fb%00%ff").headers["content-length"] == "256"
    assert http.delete("/keys/a%2Fb%00%ff").status_code == 204
    gone = http.get("/keys/a%2Fb%00%ff")
    assert gone.status_code == 404
    assert gone.json()["error"]["code"] == "not-found"


def test_large_versions_are_encoded_one_at_a_time() -> None:
    values = [bytes([number]) * 2**20 for number in range(16)]
    expected = json.dumps([base64.b64encode(value).decode() for value in values], separators=(",", ":"))

    async def read() -> None:
        at = 0
        async for piece in streamed(values).body_iterator:
            assert expected.startswith(piece, at)
            at += len(piece)
        assert at == len(expected)

    tracemalloc.start()
    try:
        asyncio.run(read())
        assert tracemalloc.get_traced_memory()[1] < len(expected) / 2
    finally:
        tracemalloc.stop()


def test_a_context_replaces_what_was_read_and_several_versions_are_shown_as_such(http: httpx.Client) -> None:
    context = http.put("/keys/cart", content=b"milk").headers["dynafast-context"]
    for value in (b"tea", b"eggs"):  # both replace the milk, and know nothing of each other
        http.put("/keys/cart", content=value, headers={"Dynafast-Context": context})
    found = http.get("/keys/cart")
    assert found.status_code == 300
    assert [base64.b64decode(version["base64"]) for version in found.json()["versions"]] == [b"tea", b"eggs"]
    http.put("/keys/cart", content=b"both", headers={"Dynafast-Context": found.headers["dynafast-context"]})
    assert http.get("/keys/cart").content == b"both"
    http.put("/keys/cart", content=b"one")
    assert http.get("/keys/cart").content == b"one"  # without a context, a PUT replaces whatever is there


def test_equal_siblings_are_one_value(http: httpx.Client) -> None:
    context = http.put("/keys/twice", content=b"milk").headers["dynafast-context"]
    for _ in range(2):
        http.put("/keys/twice", content=b"tea", headers={"Dynafast-Context": context})
    found = http.get("/keys/twice")
    assert (found.status_code, found.content) == (200, b"tea")


def test_a_write_with_a_lower_fence_is_refused(http: httpx.Client) -> None:
    assert http.put("/atomic/fenced?fence=2", content=b"1").status_code == 204
    for method in ("PUT", "DELETE"):
        refused = http.request(method, "/atomic/fenced?fence=1")
        assert (refused.status_code, refused.json()["error"]["code"]) == (412, "fenced")
    assert http.delete("/atomic/fenced?fence=x").status_code == 400
    assert http.get("/atomic/fenced").content == b"1"


def test_conditions_on_an_atomic_key_hold(http: httpx.Client) -> None:
    first = http.put("/atomic/job", content=b"1", headers={"If-None-Match": "*"})
    assert first.status_code == 204
    assert http.put("/atomic/job", content=b"2", headers={"If-None-Match": "*"}).status_code == 412
    second = http.put("/atomic/job", content=b"2", headers={"If-Match": first.headers["etag"]})
    assert second.status_code == 204
    stale = http.put("/atomic/job", content=b"3", headers={"If-Match": first.headers["etag"]})
    assert (stale.status_code, stale.json()["error"]["code"]) == (412, "conflict")
    assert http.get("/atomic/job").content == b"2"
    assert http.get("/atomic/job", headers={"If-None-Match": second.headers["etag"]}).status_code == 304
    assert http.delete("/atomic/job", headers={"If-Match": second.headers["etag"]}).status_code == 204
    assert http.get("/atomic/job").status_code == 404


@pytest.mark.parametrize(
    ("method", "path", "options", "status", "code"),
    [
        ("GET", "/keys/", {}, 400, "bad-request"),
        ("GET", f"/keys/{'k' * 4097}", {}, 413, "too-large"),
        ("PUT", "/keys/k?ttl=never", {"content": b""}, 400, "bad-request"),
        ("PUT", "/keys/k", {"content": b"", "headers": {"Dynafast-Context": "%"}}, 400, "bad-context"),
        ("PUT", "/keys/k", {"content": b"", "headers": {"Dynafast-Context": "aaaa"}}, 400, "bad-context"),
        ("PUT", "/keys/k", {"content": bytes(VALUE_MAX + 1)}, 413, "too-large"),
        ("PUT", "/atomic/k", {"content": b"", "headers": {"If-Match": "*"}}, 400, "bad-request"),
        ("PUT", "/keys/k", {"content": b"", "headers": {"Sec-Fetch-Site": "cross-site"}}, 403, "cross-origin"),
        ("PUT", "/keys/k", {"content": b"", "headers": {"Sec-Fetch-Site": "same-site"}}, 403, "cross-origin"),
        ("DELETE", "/keys/k", {"headers": {"Origin": "http://elsewhere.example"}}, 403, "cross-origin"),
        ("GET", "/keys/k", {"headers": {"Host": "elsewhere.example"}}, 403, "cross-origin"),  # DNS rebinding
        ("PUT", "/keys/k", {"content": b"", "headers": {"If-None-Match": "*"}}, 400, "bad-request"),
        ("DELETE", "/atomic/k", {"headers": {"If-None-Match": "*"}}, 400, "bad-request"),
        ("PUT", "/keys/k?ttl=1&ttl=2", {"content": b""}, 400, "bad-request"),
        ("GET", "/changes?prefix=a&prefix=b", {}, 400, "bad-request"),
        ("GET", f"/changes?prefix={'k' * 4097}", {}, 400, "bad-request"),
        ("GET", f"/key?key={'k' * 4097}", {}, 413, "too-large"),
        ("PUT", "/keys/k?ttl=1e300", {"content": b""}, 400, "bad-request"),
        ("GET", "/nowhere", {}, 404, "not-found"),
        ("POST", "/keys/k", {"content": b""}, 405, "bad-request"),
    ],
)
def test_bad_requests_are_refused_with_a_reason(
    http: httpx.Client, method: str, path: str, options: dict[str, object], status: int, code: str
) -> None:
    answer = http.request(method, path, **options)  # type: ignore[arg-type]
    assert (answer.status_code, answer.json()["error"]["code"]) == (status, code)


@pytest.mark.parametrize(
    ("method", "path", "options", "reason"),
    [
        ("PUT", "/keys/kept?TTL=60", {}, "no parameter 'TTL': it takes only ttl"),
        ("PUT", "/keys/kept?fence=1", {}, "no parameter 'fence'"),
        ("PUT", "/keys/kept", {"headers": {"Dynafast-TTL": "60"}}, "it takes only Dynafast-Context"),
        ("PUT", "/keys/kept", {"headers": {"Content-Range": "bytes 0-0/9"}}, "no header 'content-range'"),
        ("DELETE", "/keys/kept?item=milk", {}, "no parameter 'item': leave it out. In a key, write ? as %3F"),
        ("DELETE", "/keys/kept", {"content": b"item=milk"}, "takes no body"),
        ("GET", "/keys/kept?r=3", {}, "no parameter 'r'"),
        ("PUT", "/atomic/kept?if_absent=true", {}, "no parameter 'if_absent'"),
        ("PUT", "/atomic/kept", {"headers": {"Dynafast-Context": "aaaa"}}, "no header 'dynafast-context'"),
        ("PUT", "/atomic/kept", {"headers": [("If-Match", '"1"'), ("If-Match", '"2"')]}, "several values"),
        ("DELETE", "/atomic/kept?ttl=60", {}, "no parameter 'ttl'"),
        ("DELETE", "/atomic/kept", {"content": iter([b"item=milk"])}, "takes no body"),
        ("DELETE", "/atomic/kept", {"headers": {"If-Unmodified-Since": "Mon, 01 Jan 2001 00:00:00 GMT"}}, "no header"),
        ("GET", "/atomic/kept", {"headers": {"If-Match": '"1"'}}, "no header 'if-match'"),
        ("GET", "/changes?prefx=a&follow=false", {}, "no parameter 'prefx'"),
        ("GET", "/ready?atomic", {}, "no parameter 'atomic'"),
    ],
)
def test_an_option_that_would_be_ignored_is_refused(http, method, path, options, reason):
    paths = ["/keys/kept", "/atomic/kept"]
    for kept in paths:
        http.put(kept, content=b"before")
    response = http.request(method, path, **options)
    assert response.status_code == 400
    assert reason in response.json()["error"]["message"]
    assert [http.get(kept).content for kept in paths] == [b"before"] * 2


def test_a_browser_can_revalidate_the_page_and_a_proxy_can_add_headers(http):
    first = http.get("/").headers
    again = {"If-None-Match": first["etag"], "If-Modified-Since": first["last-modified"]}
    assert http.get("/", headers=again).status_code == 200
    assert http.put("/keys/why%3Fnot?", headers={"X-Forwarded-For": "192.0.2.7"}).status_code == 204
    assert http.request("DELETE", "/keys/why%3Fnot", content=iter([])).status_code == 204


@pytest.mark.parametrize("kind", ["keys", "atomic"])
def test_a_get_shows_the_expiry_so_that_a_put_can_keep_it(cluster, http, kind):
    path = f"/{kind}/lease"
    http.put(f"{path}?ttl=1h", content=b"1")
    found = http.get(path).headers
    http.put(path, params={"ttl": found["dynafast-ttl"]}, content=b"2")
    with cluster.client() as client:
        expires = (client.atomic if kind == "atomic" else client).get("lease").expires
    assert expires == pytest.approx(float(found["dynafast-expires"]), abs=20)
    assert expires == pytest.approx(float(http.head(path).headers["dynafast-expires"]), abs=0.001)
    http.put(path, content=b"3")
    assert not {"dynafast-ttl", "dynafast-expires"} & http.get(path).headers.keys()


@pytest.mark.parametrize(
    ("host", "encrypted", "foreign"),
    [
        ("192.0.2.7:7480", False, False),
        ("elsewhere.example:7480", False, True),  # its owner can let the name point here
        ("db.example:7480", True, False),
    ],
)
def test_a_browser_may_write_where_no_foreign_site_can_be_meant(host: str, encrypted: bool, foreign: bool) -> None:
    headers = Headers({"host": host, "origin": f"http://{host}", "sec-fetch-site": "same-origin"})
    assert is_foreign("PUT", headers, encrypted=encrypted) == foreign
    assert not is_foreign("PUT", Headers({"host": host}), encrypted=encrypted)  # a program


def test_a_cluster_without_keys_is_shown_to_other_machines_only_when_told_so(cluster: Cluster) -> None:
    command = [sys.executable, "-m", "dynafast", "web", "--at", cluster.nodes[0].address, "--listen", "0.0.0.0:0"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, "--trusted-network" in done.stderr) == (2, True)
    with subprocess.Popen([*command, "--trusted-network"], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline().startswith("ready http://0.0.0.0:")
        finally:
            process.terminate()


@pytest.mark.parametrize("key", [b"a\nb", b"\n", b"a\r\n", b"a\0/../%\xff?#"])
def test_any_bytes_can_be_a_key(cluster: Cluster, http: httpx.Client, key: bytes) -> None:
    with cluster.client() as client:
        for kind, get in (("keys", client.get), ("atomic", client.atomic.get)):
            path = f"/{kind}/{quote(key, safe='')}"
            assert http.put(path, content=b"x").status_code == 204
            assert get(key).value == http.get(path).content == b"x"
            assert http.delete(path).status_code == 204


def test_a_value_with_a_ttl_expires(http: httpx.Client) -> None:
    assert http.put("/keys/short?ttl=0.2", content=b"x").status_code == 204
    assert http.put("/keys/long?ttl=1h", content=b"x").status_code == 204
    assert http.put("/keys/brief?ttl=200ms", content=b"x").status_code == 204
    eventually(lambda: http.get("/keys/short").status_code == http.get("/keys/brief").status_code == 404, "both expire")
    assert http.get("/keys/long").content == b"x"


def samples(http: httpx.Client) -> dict[tuple[str, ...], float]:
    """Every sample of /metrics by its name and the values of its labels, in the order of the labels' names."""
    families = text_string_to_metric_families(http.get("/metrics").text)
    return {
        (row.name, *(row.labels[name] for name in sorted(row.labels))): row.value
        for family in families
        for row in family.samples
    }


def test_metrics_show_all_nodes_and_one_that_does_not_answer(cluster: Cluster, http: httpx.Client) -> None:
    name = "dynafast_request_duration_seconds_count"
    for _ in range(5):
        http.get("/keys/counted")
    seen = samples(http)
    assert sum(value for key, value in seen.items() if key[0] == name and key[1] == "get") >= 5
    assert http.get("/ready").json() == {"ready": True, "reason": None}
    cluster.nodes[3].pause()  # its connections stay open, and nothing comes
    try:
        eventually(lambda: [samples(http)["dynafast_up", f"n{n}"] for n in (1, 2, 3, 4)] == [1, 1, 1, 0], "n4 is down")
    finally:
        cluster.nodes[3].resume()


def test_the_series_that_alerts_watch_exist_before_anything_fails(http: httpx.Client) -> None:
    text = (ROOT / "packaging/monitoring/alerts.yml").read_text()
    seen = samples(http)
    (always_there,) = re.findall(r"absent\((\w+)\)", text)
    assert (always_there,) in seen
    codes = "|".join(re.findall(r'code=~?"(.*?)"', text))
    assert "overloaded" in codes
    assert all(("dynafast_request_errors_total", code, "n1") in seen for code in codes.split("|"))
    assert seen["dynafast_request_errors_total", "store-error", "n1"] == 0


def test_the_document_names_every_metric_and_the_alerts_and_the_dashboard_only_real_ones(http: httpx.Client) -> None:
    http.get("/keys/")  # an error to be counted
    http.get(f"/keys/{'k' * 4097}")
    real = {family.name for family in text_string_to_metric_families(http.get("/metrics").text)}
    document = (ROOT / "docs/reference/metrics.md").read_text().partition("## The DynamoDB gateway")[0]
    assert {
        name.removesuffix("_total") for name in re.findall(r"^\| .*", document, re.M) for name in METRIC.findall(name)
    } == real
    for path in (ROOT / "packaging/monitoring").iterdir():
        used = set(METRIC.findall(path.read_text()))
        assert used
        assert {re.sub("_(total|bucket|count|sum)$", "", name) for name in used} <= real, path


def test_the_commands_of_the_document_work(page: str) -> None:
    blocks = re.findall(r"^```console\n(.*?)^```$", (ROOT / "docs/reference/http.md").read_text(), re.M | re.S)
    printed = ["", "milk", "", "", "", "worker-1"]
    commands = "".join(blocks).replace("http://127.0.0.1:7480", page).splitlines()
    for command, expected in zip(commands, printed, strict=True):
        done = subprocess.run([*shlex.split(command), "--fail", "--silent"], capture_output=True, text=True, timeout=30)
        assert (done.returncode, done.stdout) == (0, expected), command


def test_without_a_cluster_there_are_metrics_but_no_readiness() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = "{}:{}".format(*silent.getsockname())
        silent.close()
        with web_of(address) as page, httpx.Client(base_url=page, timeout=20) as http:
            assert samples(http) == {("dynafast_reached",): 0}
            answer = http.get("/ready")
            assert (answer.status_code, answer.json()["error"]["code"]) == (502, "not-reached")


def test_each_request_has_the_rights_of_its_own_token() -> None:
    """The page is served with HTTPS here, so the whole way to the nodes is encrypted."""
    with Cluster(3, keys=True) as cluster:
        authority = cluster.authority
        ca, keys = authority.folder / AUTHORITY, authority.node("web", serves_web=True)
        reader, writer = authority.token("reader", Level.READ), authority.token("writer", Level.WRITE, prefix="user:")
        with (
            web_process(f"tls://{cluster.nodes[0].address}", options=["--ca", ca, "--certs", keys]) as (process, page),
            httpx.Client(base_url=page, verify=ssl.create_default_context(cafile=str(ca)), timeout=20) as http,
        ):

            def status(method: str, path: str, token: str | None, **more: Any) -> int:
                headers = {} if token is None else {"Authorization": f"Bearer {token}"}
                return http.request(method, path, headers=headers, **more).status_code

            where = http.base_url.host, http.base_url.port or 0
            before = ssl.get_server_certificate(where)
            authority.node("web", serves_web=True, days=20)
            process.send_signal(signal.SIGHUP)
            eventually(lambda: ssl.get_server_certificate(where) != before, "the new certificate is in use")

            for path in ("/cluster", "/key?key=user:1", "/ready", "/keys/user:1", "/atomic/user:1"):
                for token in (None, "guess"):
                    assert status("GET", path, token) == 401, path
            assert "Basic" in http.get("/cluster").headers["www-authenticate"]
            assert status("PUT", "/keys/user:1", writer, content=b"ada") == 204
            assert status("PUT", "/keys/other", writer, content=b"x") == status("GET", "/key?key=other", writer) == 403
            assert status("PUT", "/keys/user:1", reader, content=b"x") == 403
            assert http.get("/keys/user:1", auth=("reader", reader)).content == b"ada"
            assert status("GET", "/cluster", reader) == status("GET", "/ready", reader) == 200
            text = http.get("/metrics", auth=("reader", reader)).text
            assert 'dynafast_up{node="n1"} 1.0' in text
            (left_s,) = re.findall(r"^dynafast_https_certificate_expiry_seconds (.+)", text, re.M)
            assert round(float(left_s) / 86_400) == 20
