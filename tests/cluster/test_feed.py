"""The change feed of real nodes: through both clients, ``dynafast watch`` and the HTTP API."""

import json
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from zlib import crc32

import anyio
import httpx
import pytest
import redis

from dynafast import AccessDeniedError, AsyncClient, BadCursorError, Client, FeedGapError, RefusedError
from dynafast._ext.codec import dumps, loads
from dynafast.client.feed.text import cursor_text
from dynafast.errors import UnavailableError
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from dynafast.web import guard as guarding
from tests.cluster.command import run
from tests.cluster.load import eventually, free_address
from tests.cluster.workers import running
from tests.web.conftest import web_of

FEED = ["--feed", "1h"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(options=[*FEED, "--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=30) as client:
        yield client


@pytest.fixture(scope="module")
def small():
    """One node with TLS, whose log holds 1 MiB."""
    with Cluster(1, partitions=8, keys=True, options=[*FEED, "--feed-size", "1"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def http(cluster):
    with web_of(*cluster.addresses) as url, httpx.Client(base_url=url, timeout=60, trust_env=False) as client:
        yield client


def states(changes):
    return {change.key: change.values for change in changes}


def since(client, prefix, cursor):
    return list(client.changes(prefix, cursor=cursor, follow=False))


# ---- what is delivered


def test_a_cursor_yields_the_latest_state_of_what_was_written_since(client):
    client.put_many({b"cart:old": b"x", b"cart:gone": b"x"}, w=3)
    cursor = client.change_cursor()
    client.put(b"cart:1", b"milk")
    client.put(b"cart:1", b"tea", overwrite=True)
    client.delete(b"cart:gone")
    client.put(b"other", b"x")
    changes = since(client, b"cart:", cursor)
    assert states(changes) == {b"cart:1": [b"tea"], b"cart:gone": []}
    assert len(changes) == 2
    existing = states(client.changes(b"cart:", existing=True, follow=False))
    assert {key: values for key, values in existing.items() if values} == {b"cart:old": [b"x"], b"cart:1": [b"tea"]}


@pytest.mark.parametrize("existing", [False, True])
def test_every_kind_of_key_comes_with_its_whole_state(cluster, client, existing):
    key = b"kinds-%d" % existing
    cursor = None if existing else client.change_cursor()
    client.put(key, b"one")
    client.put(key, b"two", ttl=3600)
    client.atomic.put(key, b"atomic", fence=7, ttl=3600)
    client.sorted_map(key).put(b"name", b"item")
    client.atomic.sorted_map(key).put(b"name", b"atomic item")
    host, port = cluster.nodes[0].redis.split(":")
    with redis.Redis(host, int(port), db=3) as database:
        database.set(key, "three")
        database.hset(key + b"-hash", "field", "value")
    changes = client.changes(key, cursor=cursor, existing=existing, follow=False)
    found = {(one.key, one.item, one.atomic, one.database): one for one in changes}
    assert found.pop((key + b"-hash", None, True, 3)).collection
    assert {name: one.values for name, one in found.items()} == {
        (key, None, False, 0): [b"one", b"two"],
        (key, None, True, 0): [b"atomic"],
        (key, b"name", False, 0): [b"item"],
        (key, b"name", True, 0): [b"atomic item"],
        (key, None, True, 3): [b"three"],
    }
    atomic, ordinary, stored = found[key, None, True, 0], found[key, None, False, 0], client.atomic.get(key)
    assert (atomic.version, atomic.expires, atomic.fence) == (stored.version, stored.expires, 7)
    assert [bool(version.end) for version in ordinary.versions] == [False, True]
    client.put(key, b"merged", context=ordinary.context)
    assert client.get(key, r=3).values == [b"merged"]


def test_large_values_and_many_keys_arrive_and_any_changes_cursor_resumes(client):
    wanted = {b"many-%04d" % number: b"x" for number in range(1500)}
    wanted |= {b"many-large-%d" % number: bytes([number]) * 700_000 for number in range(4)}
    cursor = client.change_cursor()
    assert client.put_many(wanted) == {}
    for start in ({"cursor": cursor}, {"existing": True}):
        first = list(islice(client.changes(b"many-", **start), 1200))
        found = states(first) | states(since(client, b"many-", first[-1].cursor))
        assert found == {key: [value] for key, value in wanted.items()}


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_async_client_waits_for_changes_and_can_be_cancelled(cluster, backend):
    key = backend.encode()

    async def main():
        async with AsyncClient(cluster.addresses, timeout=30) as client, anyio.create_task_group() as tasks:
            changes = client.changes(key, cursor=await client.change_cursor())
            tasks.start_soon(client.put, key, b"value")
            assert (await anext(changes)).values == [b"value"]
            with anyio.move_on_after(0.1) as waiting:
                await anext(changes)
            assert waiting.cancelled_caught
            assert (await client.get(key)).value == b"value"

    anyio.run(main, backend=backend)


def test_a_token_limits_the_feed_to_its_prefix(small):
    with (
        small.client(timeout=30) as admin,
        small.client(timeout=30, token=small.authority.token("shop", Level.READ, prefix="shop:")) as reader,
    ):
        cursor = reader.change_cursor()
        for key in (b"shop:1", b"ledger:1"):
            admin.put(key, b"x")
            admin.atomic.put(key, b"x")
            admin.sorted_map(key).put(b"shop:name", b"x")
        for start in ({"cursor": cursor}, {"existing": True}):
            assert [change.key for change in reader.changes(**start, follow=False)] == [b"shop:1"] * 3
        with pytest.raises(AccessDeniedError):
            since(reader, b"ledger:", cursor)


def test_a_revoked_token_ends_the_iteration(small):
    with small.client(timeout=30, token=small.authority.token("brief", Level.READ)) as reader:
        pages = reader.change_pages(timeout=2)
        next(pages)
        small.authority.withdraw("brief")
        small.nodes[0].reload()
        with pytest.raises(AccessDeniedError):
            list(islice(pages, 60))


def test_workers_keep_a_log_each(tmp_path):
    with running(tmp_path, *FEED, "--partitions", "8") as crew, Client(crew.addresses, timeout=30) as client:
        cursor, wanted = client.change_cursor(), {b"key-%d" % number: b"x" for number in range(50)}
        assert client.put_many(wanted) == {}
        assert states(since(client, b"", cursor)).keys() == wanted.keys()


# ---- errors and bounds


def sealed(fields):
    data = dumps(fields)
    return data + crc32(data).to_bytes(4, "big")


def test_a_malformed_or_foreign_cursor_names_the_remedy(client, small):
    good = client.change_cursor()
    fields = loads(good[:-4])
    odd = [sealed([*fields[:at], value, *fields[at + 1 :]]) for at in range(7) for value in (-1, [[1, 2, 3]], [7])]
    for cursor in (b"", b"junk", good[:-1], good[1:], *odd):
        with pytest.raises(BadCursorError, match=r"corrupt.*existing=True"):
            since(client, b"", cursor)
    with small.client() as other, pytest.raises(BadCursorError, match=r"another cluster.*existing=True"):
        since(other, b"", good)
    with pytest.raises(TypeError, match="must be bytes"):
        since(client, b"", cursor_text(good))


def test_a_stalled_consumer_holds_back_neither_writes_nor_trimming_and_is_told_of_the_gap(small):
    with small.client(timeout=30) as client, small.client(timeout=30) as stalled:
        pages = stalled.change_pages(b"fill")
        cursor = next(pages).cursor
        assert client.put_many((b"fill-%04d" % number + bytes(2000), b"x") for number in range(1500)) == {}
        eventually(lambda: client.status()["feed"]["bytes"] <= 1 << 20, "the log is trimmed to its size")
        with pytest.raises(FeedGapError, match=r"n1.*existing=True"):
            list(islice(pages, 100))
        with pytest.raises(FeedGapError):
            since(client, b"fill", cursor)
        assert len(states(client.changes(b"fill", existing=True, follow=False))) == 1500


def test_entries_go_after_their_retention_and_watch_reports_the_gap(tmp_path):
    with Cluster(1, partitions=8, options=["--feed", "1s"]) as cluster, cluster.client(timeout=30) as client:
        file = tmp_path / "cursor"
        file.write_text(cursor := cursor_text(client.change_cursor()))
        client.put(b"key", b"x")
        eventually(lambda: client.status()["feed"]["bytes"] == 0, "the log is empty")
        done = run(cluster, "watch", "--once", "--cursor-file", file)
        assert (done.returncode != 0, done.stdout, file.read_text()) == (True, "", cursor)
        assert f"delete {str(file)!r} and add --existing" in done.stderr
        file.write_text("not a cursor")
        assert f"delete {str(file)!r}" in run(cluster, "watch", "--once", "--cursor-file", file).stderr


# ---- the command and the HTTP API


def test_watch_prints_json_lines_and_resumes_from_its_file(cluster, client, tmp_path):
    file = tmp_path / "cursor"
    options = ["--prefix", "watched", "--cursor-file", str(file), "--existing"]
    client.put(b"watched-1", b"\xff", w=3)
    command = [sys.executable, "-m", "dynafast", "watch", *options, "--at", cluster.addresses[0]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            first = json.loads(process.stdout.readline())
            client.put("watched-2", "line\nbreak", w=3)
            second = json.loads(process.stdout.readline())
        finally:
            process.send_signal(signal.SIGINT)
        assert b"Traceback" not in process.stderr.read()
    assert first == {"key": "watched-1", "values_b64": ["/w=="], "expires": None, "atomic": False}
    assert (second["key"], second["values"]) == ("watched-2", ["line\nbreak"])
    client.delete("watched-1")
    done = run(cluster, "watch", *options, "--once")
    lines = {line["key"]: line["values"] for line in map(json.loads, done.stdout.splitlines())}
    assert (done.returncode, lines["watched-1"]) == (0, [])


def events(lines):
    """Yield the fields of each server-sent event."""
    event = {}
    for line in lines:
        if line:
            event.update([line.split(": ", 1)])
        else:
            yield event | {"data": json.loads(event["data"])}
            event = {}


def test_server_sent_events_resume_from_the_last_event_id(http, client):
    with http.stream("GET", "/changes", params={"prefix": "sse/"}) as response:
        assert response.headers["content-type"].startswith("text/event-stream")
        stream = events(response.iter_lines())
        start = next(stream)["id"]
        client.put("sse/1", "a")
        assert next(event for event in stream if event["event"] == "change")["data"]["values"] == ["a"]
    client.put("sse/2", "b")
    response = http.get("/changes?prefix=sse%2F&follow=false&cursor=stale", headers={"Last-Event-ID": start})
    found = list(events(response.text.splitlines()))
    assert {event["data"]["key"] for event in found if event["event"] == "change"} == {"sse/1", "sse/2"}
    assert found[-1]["data"] == {"caught_up": True}
    assert "id" in found[0]  # or a browser would forget its position


def test_an_event_source_is_told_to_come_back_during_an_outage(client):
    """It would give up after any status but 200."""
    browser = {"Accept": "text/event-stream", "Last-Event-ID": cursor_text(client.change_cursor())}
    with web_of(free_address()) as url, httpx.Client(base_url=url, timeout=60, trust_env=False) as http:
        response = http.get("/changes", headers=browser)
        assert (response.status_code, response.headers["content-type"][:17]) == (200, "text/event-stream")
        (event,) = events(response.text.splitlines())
        assert (event["event"], event["id"]) == ("failure", browser["Last-Event-ID"])
        assert event["data"]["code"] == "not-reached"
        assert http.get("/changes").status_code == 502
        assert http.get("/changes?follow=maybe", headers=browser).status_code == 400


@pytest.mark.parametrize("query", ["cursor=junk", "cursor=%C3%A9", "cursor=", "follow=maybe", "prefix=%FFatomic%00"])
def test_a_bad_query_is_refused_before_the_stream_begins(http, query):
    response = http.get(f"/changes?{query}")
    assert (response.status_code, response.json()["error"]["code"]) == (400, "bad-request")


def test_a_stopping_web_process_ends_its_streams(cluster):
    with httpx.Client(timeout=60, trust_env=False) as http:
        with web_of(*cluster.addresses) as url:
            response = http.send(http.build_request("GET", f"{url}/changes"), stream=True)
        assert list(events(response.iter_lines()))[-1]["event"] == "cursor"


@pytest.mark.parametrize(("accept", "status"), [(b"*/*", 503), (b"text/event-stream", 200)])
def test_streams_are_bounded(monkeypatch, accept, status):
    monkeypatch.setattr(guarding, "STREAMS_MAX", 1)
    scope = {"type": "http", "scheme": "http", "method": "GET", "path": "/changes", "headers": [(b"accept", accept)]}
    sent = []

    async def record(message):
        sent.append(message)

    async def stream(*_):
        await guard(scope, None, record)  # a second request, while this one is open

    guard = guarding.Guard(stream, loopback=True)
    anyio.run(guard, scope, None, None)
    assert sent[0]["status"] == status
    assert b"overloaded" in sent[1]["body"]


def test_status_and_metrics_show_the_log(cluster, client, http):
    client.put(b"measured", b"x", w=3)
    metrics = client.status()["feed"]
    assert metrics["bytes"] > 0
    assert (metrics["bytes_max"], metrics["retention_s"]) == (1 << 30, 3600)
    assert "change log: size " in run(cluster, "status").stdout
    eventually(lambda: client.status()["feed"]["age_s"] > 0, "the oldest entry is a second old")
    assert http.get("/metrics").text.count("\ndynafast_feed_log_bytes{") == 3


# ---- faults; these come last, since they restart the nodes


def test_a_consumer_misses_nothing_and_never_goes_back_while_nodes_are_killed(cluster, client):
    keys, cursor = [b"count-%d" % number for number in range(10)], client.change_cursor()
    rounds = 3 * len(cluster.nodes)

    def follow():
        seen = {(key, atomic): 0 for key in keys for atomic in (False, True)}
        for change in client.changes(b"count-", cursor=cursor):
            number = max(map(int, change.values))
            assert number >= seen[change.key, change.atomic]
            seen[change.key, change.atomic] = number
            if set(seen.values()) == {rounds}:
                return

    with ThreadPoolExecutor(1) as pool:
        following = pool.submit(follow)
        try:
            for number in range(rounds):
                node = cluster.nodes[number // 3]
                if number % 3 == 1:
                    node.kill()
                elif number % 3 == 2:
                    node.start()
                    cluster.wait_until_up()
                for key in keys:
                    client.put(key, b"%d" % (number + 1), overwrite=True)
                    client.atomic.put(key, b"%d" % (number + 1))
            following.result(timeout=60)
        finally:
            client.close()


def test_a_frozen_node_is_passed_over_and_without_a_majority_the_wait_ends(cluster, client):
    cursor = client.change_cursor()
    try:
        cluster.nodes[0].pause()
        client.put(b"frozen", b"x")
        assert states(since(client, b"frozen", cursor)) == {b"frozen": [b"x"]}
        cluster.nodes[1].pause()
        with pytest.raises(UnavailableError, match="has not advanced"):
            list(client.changes(b"frozen", cursor=cursor, follow=False, timeout=0.2))
    finally:
        for node in cluster.nodes:
            node.resume()


def test_a_wait_to_catch_up_ends_although_one_log_keeps_moving(cluster, client):
    cluster.wait_until_up()
    cursor, until = client.change_cursor(), time.monotonic() + 20

    def keep_writing(pages):
        for number, _ in enumerate(pages):
            lone.put(b"elsewhere-%d" % number, b"x", w=1)
            assert time.monotonic() < until

    try:
        cluster.nodes[1].kill(), cluster.nodes[2].kill()
        with Client([cluster.addresses[0]], timeout=30) as lone:
            lone.put(b"elsewhere", b"x", w=1)
            with pytest.raises(UnavailableError, match="has not advanced"):
                keep_writing(lone.change_pages(b"quiet", cursor=cursor, follow=False, timeout=0.2))
    finally:
        cluster.nodes[1].start(), cluster.nodes[2].start()


def test_a_member_without_a_log_is_named_and_one_restarted_log_is_no_gap(cluster, client):
    cluster.wait_until_up()
    cursor, node = client.change_cursor(), cluster.nodes[2]
    options = node.options
    node.stop()
    node.options = tuple(option for option in options if option not in FEED)
    node.start()
    cluster.wait_until_up()
    client.put(b"mixed", b"x", w=3)
    with pytest.raises(RefusedError, match=r"n3 keeps no change log.*--feed") as raised:
        list(islice(client.change_pages(b"mixed", cursor=cursor), 100))
    assert raised.value.code == "no-feed"
    with Client([node.address], timeout=30) as other:
        pages = list(other.state_pages(b"mixed"))
        assert states(change for page in pages for change in page.changes) == {b"mixed": [b"x"]}
        assert any(page.changes for page in other.state_pages(b"mixed", cursor=pages[0].cursor))
        with pytest.raises(BadCursorError, match="not interchangeable"):
            since(other, b"mixed", pages[0].cursor)
    node.stop()
    node.options = options
    node.start()
    cluster.wait_until_up()
    pages = list(client.change_pages(b"mixed", cursor=cursor, follow=False))
    assert states(change for page in pages for change in page.changes) == {b"mixed": [b"x"]}
