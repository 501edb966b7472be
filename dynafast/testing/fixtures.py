"""The pytest fixtures, their marker, and the clusters that tests share."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Any

import pytest

from dynafast.client.calls.apply import State
from dynafast.testing.cluster import POLL_S, Cluster
from dynafast.testing.processes import ClusterError, Gateway

_Running = tuple[ExitStack, Cluster, Gateway | None]
_IDLE = pytest.StashKey[dict[str, _Running]]()  # shared clusters between tests, by their options


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line(
        "markers",
        "dynafast(nodes, shared=False, **options): the arguments of dynafast.testing.Cluster for dynafast's fixtures",
    )


@pytest.fixture
def dynafast_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """An empty cluster of three nodes. The marker ``dynafast`` changes its options, or shares it between tests."""
    with _lent(request, _marked(request), with_gateway=False) as (cluster, _):
        yield cluster


@pytest.fixture
def dynafast_dynamodb(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[Gateway]:
    """An empty DynamoDB endpoint on one node; it takes the marker ``dynafast``. The environment points boto3 at it."""
    options = {"nodes": 1, "durability": "interval", **_marked(request)}
    options["options"] = ["--feed", "1h", *options.get("options", ())]
    with _lent(request, options, with_gateway=True) as (_, gateway):
        assert gateway is not None
        for name, value in gateway.environment.items():
            monkeypatch.setenv(name, value)
        yield gateway


def _marked(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Return the options of all markers. Those of a test win over those of its class or module."""
    options: dict[str, Any] = {}
    for marker in request.node.iter_markers("dynafast"):
        if len(marker.args) > 1:
            raise TypeError("the marker dynafast takes the number of nodes, and then only keyword arguments")
        options = dict(zip(["nodes"], marker.args, strict=False)) | marker.kwargs | options
    return options


@contextmanager
def _lent(
    request: pytest.FixtureRequest, options: dict[str, Any], *, with_gateway: bool
) -> Iterator[tuple[Cluster, Gateway | None]]:
    """Lend a test a cluster. A shared one is emptied and kept, unless the test has started or disturbed a process."""
    shared, name = options.pop("shared", False), repr((with_gateway, sorted(options.items())))
    idle = request.config.stash.setdefault(_IDLE, {})
    with ExitStack() as stack:
        if shared and name in idle:
            kept, cluster, gateway = idle.pop(name)
            stack.enter_context(kept.pop_all())
        else:
            cluster = stack.enter_context(Cluster(**options))
            gateway = cluster.dynamodb() if with_gateway else None
        servers = list(cluster._started)
        yield cluster, gateway
        is_intact = cluster._started == servers and all(one.running and not one._signalled for one in servers)
        if shared and is_intact and not (cluster._network and cluster._network.was_disturbed):
            if gateway is None:
                _delete_keys(cluster)
            else:
                _delete_tables(gateway, cluster.start_timeout_s)
            idle[name] = (kept := stack.pop_all(), cluster, gateway)
            request.config.add_cleanup(kept.close)


def _delete_keys(cluster: Cluster) -> None:
    """Delete keys and items of every kind, in all Redis databases."""
    with cluster.client() as client:
        client.apply_states(State(change.stored_key, ()) for page in client.state_pages() for change in page.changes)


def _delete_tables(gateway: Gateway, timeout_s: float) -> None:
    """Delete all tables through the gateway, which caches their definitions."""
    from botocore.config import Config
    from botocore.session import get_session

    deadline = time.monotonic() + timeout_s
    with closing(get_session().create_client("dynamodb", config=Config(proxies={}), **gateway.boto3_options)) as db:
        while names := db.list_tables()["TableNames"]:
            if time.monotonic() > deadline:
                raise ClusterError(f"the tables {names} were not deleted within {timeout_s:.0f} s")
            for name in names:
                with suppress(db.exceptions.ResourceInUseException, db.exceptions.ResourceNotFoundException):
                    if db.describe_table(TableName=name)["Table"].get("DeletionProtectionEnabled"):
                        db.update_table(TableName=name, DeletionProtectionEnabled=False)
                    db.delete_table(TableName=name)
            time.sleep(POLL_S)
