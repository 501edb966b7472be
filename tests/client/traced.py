"""A plugin that runs tests with tracing on: ``python -m pytest -p tests.client.traced tests/client``."""

from opentelemetry.sdk.trace import TracerProvider

from dynafast import tracing


def pytest_configure():
    tracing.instrument(tracer_provider=TracerProvider(shutdown_on_exit=False), keys=True)
