"""The spans of both clients, as OpenTelemetry's SDK exports them."""

import subprocess
import sys
from contextlib import aclosing
from pathlib import Path

import anyio
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.semconv.attributes import db_attributes, error_attributes
from opentelemetry.trace import SpanKind

from dynafast import AsyncClient, Client, SortedMap, tracing
from dynafast.errors import ConflictError, RefusedError
from dynafast.testing import Cluster
from tests.client.failures import failures_of

NAMES = ["put", "get", "map.put", "map.range", "atomic.lock", "atomic.increment", "scan"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def provider():
    return TracerProvider(shutdown_on_exit=False)


@pytest.fixture
def spans(provider):
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracing.instrument(tracer_provider=provider)
    yield exporter.get_finished_spans
    tracing.uninstrument()


def use(cluster):
    with cluster.client() as client:
        client.put("secret", "1", overwrite=True)
        assert client.typed().get("secret").value == 1
        client.sorted_map("secret")["a"] = "1"
        assert list(client.sorted_map("secret")) == [b"a"]
        with client.atomic.lock("secret-lock", 60):
            client.atomic.increment("secret")
        assert list(client.scan(prefix="secret")) == [b"secret"]


async def use_async(cluster):
    async with AsyncClient(cluster.addresses) as client:
        await client.put("secret", "1", overwrite=True)
        assert (await client.typed().get("secret")).value == 1
        await client.sorted_map("secret").put("a", "1", overwrite=True)
        assert [name async for name in client.sorted_map("secret")] == [b"a"]
        async with client.atomic.lock("secret-lock", 60):
            await client.atomic.increment("secret")
        assert [key async for key in client.scan("secret")] == [b"secret"]


@pytest.mark.parametrize("loop", [None, "asyncio", "trio"])
def test_each_call_is_a_client_span_without_its_key(cluster, provider, spans, loop):
    with provider.get_tracer("shop").start_as_current_span("checkout"):
        if loop is None:
            use(cluster)
        else:
            anyio.run(use_async, cluster, backend=loop)
    *calls, parent = spans()
    assert [span.name for span in calls] == NAMES
    for span in calls:
        assert (span.kind, span.parent.span_id, span.status.is_ok) == (SpanKind.CLIENT, parent.context.span_id, True)
        assert span.attributes == {db_attributes.DB_SYSTEM_NAME: "dynafast", db_attributes.DB_OPERATION_NAME: span.name}


def test_errors_are_marked_without_their_messages(cluster, spans):
    with cluster.client() as client:
        client.put_many([("a-secret", "1"), ("a-secret", "2")])
        with pytest.raises(ConflictError):
            client.update("a-secret", bytes)
        with pytest.raises(RefusedError):
            client.atomic.put("a-secret", "1", if_version=7)
        assert failures_of(client.put_many, {"a-secret": "3"}, w=8)
    found = [span.attributes.get(error_attributes.ERROR_TYPE) for span in spans()]
    assert found == [None, "ConflictError", "conflict", "bad-request"]
    assert not any("secret" in span.to_json() for span in spans())


def test_keys_are_recorded_on_request(cluster, provider, spans):
    tracing.instrument(tracer_provider=provider, keys=True)
    use(cluster)
    assert [span.name for span in spans()] == NAMES
    assert (spans()[2].attributes["dynafast.key"], spans()[2].attributes["dynafast.item"]) == ("secret", "a")
    assert spans()[-1].attributes["dynafast.prefix"] == "secret"


def test_a_lock_decorates_a_function_for_any_number_of_calls(cluster, spans):
    with cluster.client() as client:
        locked = client.atomic.lock("report", 60)(abs)
        assert (locked(-1), locked(-2)) == (1, 2)

    async def main():
        async with AsyncClient(cluster.addresses) as client:
            locked = client.atomic.lock("report", 60)(anyio.sleep)
            await locked(0)
            await locked(0)

    anyio.run(main)
    assert [span.name for span in spans()] == ["atomic.lock"] * 4


def test_an_iterator_that_is_closed_early_ends_its_span_and_causes_no_warning(cluster, spans):
    async def main():
        async with AsyncClient(cluster.addresses) as client, aclosing(client.get_many(["a", "b"])) as found:
            await anext(found)

    anyio.run(main, backend="trio")
    assert [span.name for span in spans()] == ["get_many"]


def test_the_tests_of_the_clients_methods_pass_with_tracing_on():
    names = "blocking", "cancelled_locks", "maps", "methods", "python_habits", "typed"
    files = [f"tests/client/test_{name}.py" for name in names]
    command = [sys.executable, "-m", "pytest", "-p", "tests.client.traced", "-m", "not alone", *files]
    subprocess.run(command, cwd=Path(__file__).parents[2], timeout=500, check=True)


def test_nothing_is_left_after_uninstrument(provider):
    before = dict(vars(Client)), dict(vars(SortedMap))
    tracing.instrument(tracer_provider=provider)
    tracing.uninstrument()
    assert (vars(Client), vars(SortedMap)) == before
