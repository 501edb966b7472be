"""Lists the keys of a cluster, page by page."""

from typing import Any

from dynafast.client.feed.consumer import Consumer
from dynafast.protocol import Op
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.workloads.programs import Program
from tests.core.harness import Pipe

KEYS, CURSOR = "keys", "cursor"


def filled(nodes, count=300):
    stage = FeedCluster(nodes=nodes, build_count=2)
    stage.begin()
    client = Program(stage.sim, "client")
    keys = [b"key-%d" % number for number in range(count)]
    client.call(lambda call: call.put_many([(key, b"value of " + key) for key in keys], {}))
    return stage, client, keys


def pages_of(client, method, cursor=None):
    consumer = Consumer(b"", cursor, existing=True, timeout=None, logs=False)
    while not (page := client.call(getattr(consumer, method))).caught_up:
        yield page
    yield page


def rows_of(pages):
    return [row for page in pages for row in page.states.rows()]


def scanned(client: Pipe, **options: Any) -> list[Any]:
    """All that a scan lists, page by page."""
    found: list[Any] = []
    cursor = None
    while True:
        answer = client.ask(Op.SCAN, {**options, **({} if cursor is None else {CURSOR: cursor})})
        assert answer[0] == Op.OK, answer
        found += answer[2][KEYS]
        cursor = answer[2][CURSOR]
        if cursor is None:
            return found
