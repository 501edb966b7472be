"""The spans of both clients, as OpenTelemetry's SDK exports them."""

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
        assert client.put_many({"a-secret": "3"}, w=8)
    found = [span.attributes.get(error_attributes.ERROR_TYPE) for span in spans()]
    assert found == [None, "ConflictError", "conflict", "bad-request"]
    assert not any("secret" in span.to_json() for span in spans())


def test_keys_are_recorded_on_request(cluster, provider, spans):
    tracing.instrument(tracer_provider=provider, keys=True)
    use(cluster)
    assert [span.name for span in spans()] == NAMES
    assert (spans()[2].attributes["dynafast.key"], spans()[2].attributes["dynafast.item"]) == ("secret", "a")
    assert spans()[-1].attributes["dynafast.prefix"] == "secret"


def test_nothing_is_left_after_uninstrument(provider):
    before = dict(vars(Client)), dict(vars(SortedMap))
    tracing.instrument(tracer_provider=provider)
    tracing.uninstrument()
    assert (vars(Client), vars(SortedMap)) == before
