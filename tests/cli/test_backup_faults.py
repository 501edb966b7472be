"""Backups recover from corrupt and archived files, from lost responses, and from credentials that expire."""
# ruff: noqa: F811 - the arguments are imported fixtures

import json
from datetime import UTC, datetime, timedelta
from functools import partial
from io import BytesIO

import pytest
from botocore.awsrequest import AWSResponse
from botocore.exceptions import ConnectionClosedError
from botocore.httpsession import URLLib3Session
from urllib3 import HTTPResponse

import dynafast
from dynafast.copies.backups import bucket
from dynafast.copies.backups.locations import backups_at
from dynafast.copies.blocks import MARK
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from tests.cli.backups import at, between_runs, client, s3, url, verified  # noqa: F401
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture

FIRST = "00000001.backup"


@pytest.fixture
def intercept(monkeypatch):
    """Decorates a function that gets each request to S3, and a function that sends it."""
    send = URLLib3Session.send

    def decorate(front):
        monkeypatch.setattr(URLLib3Session, "send", lambda self, request: front(request, partial(send, self, request)))

    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.001)
    return decorate


def refusal(status, code):
    body = BytesIO(f"<Error><Code>{code}</Code><Message>refused</Message></Error>".encode())
    return AWSResponse("", status, {}, HTTPResponse(body, preload_content=False))


def unusable(run, location):
    return [one["number"] for one in run("backup", location, "--list", "--json").object["backups"] if one["problem"]]


@pytest.mark.parametrize("place", ["directory", "bucket"])
@pytest.mark.parametrize("finder", ["backup --verify", "backup --prune --keep 1", "restore --overwrite"])
def test_separate_runs_recover_once_any_command_has_found_corruption(run, at, url, tmp_path, place, finder):
    location = url if place == "bucket" else str(tmp_path)
    back_up = partial(run, "backup", location, "--prefix", "small", "--keep", "2", "--json", *at)
    assert [back_up().object["kind"] for _ in range(2)] == ["full", "increment"]
    repository = backups_at(location).repository
    with repository.open(FIRST) as whole, repository.replacing(FIRST) as corrupt:
        corrupt.write(whole.read().replace(MARK, bytes(len(MARK)), 1))
    assert run(*finder.split(), location, *at).status == 4
    done = back_up()
    assert (done.status, FIRST in done.object["reason"], "old backups stay" in done.err) == (4, True, True)
    assert unusable(run, location) == [1, 2]
    assert back_up().status == 0
    assert verified(run, location) == [(3, "full", 100), (4, "increment", 0)]
    assert sorted(repository.sizes()) == ["00000003.backup", "00000004.backup", "index"]


@pytest.mark.parametrize(("status", "code", "cause"), [(403, "InvalidObjectState", "archived"), (503, "Rot", "Rot")])
def test_the_next_run_is_full_if_the_server_refuses_one_object(run, client, url, intercept, status, code, cause):
    for _ in range(2):
        dynafast.backup(client, url, prefix="small")
    intercept(lambda request, send: refusal(status, code) if request.url.endswith(FIRST) else send())
    assert cause in dynafast.backup(client, url, prefix="small").reason
    assert unusable(run, url) == [1, 2]
    intercept(lambda _request, send: send())
    assert unusable(run, url) == []


def test_an_outage_is_not_taken_for_corruption(client, url, intercept):
    dynafast.backup(client, url, prefix="small")
    with (backups := backups_at(url)).reading():
        intercept(lambda request, send: refusal(503, "SlowDown") if request.method == "GET" else send())
        with pytest.raises(dynafast.BackupError, match="SlowDown"):
            list(backups.pages(1))
    intercept(lambda _request, send: send())
    assert not dynafast.backup(client, url, prefix="small").full


@pytest.mark.parametrize(("prefix", "count"), [("small", 100), ("large", 12)])  # one request, and an upload in parts
@pytest.mark.parametrize("fault", ["lost once", "always lost", "conflict"])
def test_a_retry_recognises_its_own_first_attempt(run, client, url, intercept, prefix, count, fault):
    attempts = set()

    @intercept
    def _(request, send):
        condition = request.headers.get("If-Match") or request.headers.get("If-None-Match")
        is_retry = (request.url, condition) in attempts
        if request.method == "GET" or condition is None or (is_retry and fault != "always lost"):
            return send()
        attempts.add((request.url, condition))
        if fault == "conflict":
            return refusal(409, "ConditionalRequestConflict")
        send()
        raise ConnectionClosedError(endpoint_url=request.url)

    dynafast.backup(client, url, prefix=prefix)
    assert (len(attempts), verified(run, url)) == (3, [(1, "full", count)])


def test_parts_have_one_size_and_are_signed_for_aws_region(client, url, intercept, monkeypatch):
    sizes, regions = [], set()

    @intercept
    def _(request, send):
        regions.add(request.headers["Authorization"].split(b"/")[2])
        if "partNumber" in request.url:
            sizes.append(int(request.headers["Content-Length"]))
        return send()

    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    size = dynafast.backup(client, url, prefix="large").size
    assert sizes == [bucket.PART_SIZE, bucket.PART_SIZE, size - 2 * bucket.PART_SIZE]
    assert regions == {b"eu-west-1"}


def test_parts_are_equal_despite_a_low_estimate_and_suffice_without_any():
    (size,) = {bucket.part_size(number, 500 * 10**9) for number in range(1, 9_001)}
    assert size * 9_000 > 10**12
    assert sum(bucket.part_size(number, 0) for number in range(1, 10_001)) > 500 * 10**9


@pytest.mark.parametrize("provider", ["file", "process"])
def test_a_schedule_picks_up_renewed_credentials(run, at, url, intercept, tmp_path, monkeypatch, provider):
    path, expired = tmp_path / "credentials", []

    def issue(key, minutes):
        if provider == "file":
            path.write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = for-tests\n")
        else:
            expiry = (datetime.now(UTC) + timedelta(minutes=minutes)).isoformat()
            path.write_text(
                json.dumps({"Version": 1, "AccessKeyId": key, "SecretAccessKey": "for-tests", "Expiration": expiry})
            )

    def expire():
        issue("stale", -1)
        expired.append(b"for-tests")

    def renew():
        issue("for-tests", 60)
        expired.clear()

    @intercept
    def _(request, send):
        is_expired = any(key in request.headers["Authorization"] for key in (b"stale", *expired))
        return refusal(400, "ExpiredToken") if is_expired else send()

    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    if provider == "file":
        monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(path))
    else:
        (tmp_path / "config").write_text(f"[default]\ncredential_process = cat {path}\n")
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    issue("for-tests", 5)
    between_runs(monkeypatch, expire, renew)
    done = run("backup", url, "--every", "1h", "--prefix", "small", *at)
    assert (done.status, done.err.count("this run has failed")) == (130, 1), done.err
    assert verified(run, url) == [(1, "full", 100), (2, "increment", 0)]

    issue("stale", 60)  # the next client begins with a key that is refused
    repository = backups_at(url).repository
    with pytest.raises(ConnectionError, match="ExpiredToken"):
        repository.sizes()
    renew()
    assert FIRST in repository.sizes()


def test_a_schedule_picks_up_a_renewed_token(run, tmp_path, monkeypatch):
    with Cluster(1, partitions=4, keys=True) as cluster:
        authority, (node,), token = cluster.authority, cluster.nodes, tmp_path / "token"

        def issue(days):
            token.write_text(authority.token("backups", Level.READ, days=days))

        def expire():
            issue(-1)
            node.stop()
            node.start()

        issue(1)
        between_runs(monkeypatch, expire, partial(issue, 1))
        options = f"--at=tls://{node.address}", f"--ca={authority.folder / 'authority.crt'}", f"--token=@{token}"
        done = run("backup", str(tmp_path / "backups"), "--every", "1h", *options)
    assert (done.status, done.err.count("this run has failed")) == (130, 1), done.err
    assert len(verified(run, tmp_path / "backups")) == 2
