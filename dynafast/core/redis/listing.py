"""Lists the cluster's keys for Redis commands, by positions on the ring, through `dynafast.core.requests.scan`."""

from typing import Any

from dynafast._ext.wire.resp import RespConnection
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.state import ClusterState
from dynafast.core.redis.steps import ListKeys
from dynafast.core.redis.table import Words
from dynafast.errors import RequestError
from dynafast.protocol import Op, cursor_at, cursor_parts
from dynafast.protocol.limits import KEY_MAX


def ask_page(
    cluster: ClusterState, runner: BackgroundRunner, connection: RespConnection, id: int, page: ListKeys
) -> None:
    """Begin a step that lists keys. The connection gets the response to a SCAN, now or later."""
    cursor = None
    if page.position:  # continue after all keys with a lower position
        last = (page.position - 1).to_bytes(8, "big") + b"\xff" * KEY_MAX
        cursor = cursor_at(cluster.facts.cluster, cluster.partition_of(last), last)
    try:
        runner.handler_of(Op.SCAN)(connection, id, [{"prefix": page.prefix, "cursor": cursor}])
    except RequestError as error:
        connection.fail(id, error.code, str(error), error.details)


def read_page(cluster: ClusterState, response: dict[str, Any]) -> tuple[Words, int]:
    """Return the keys in the response to a SCAN, and the position of the next ones; 0: there are no more."""
    if response["cursor"] is None:
        return response["keys"], 0
    partition, after = cursor_parts(response["cursor"])
    start = (partition << 64) // cluster.facts.partitions
    return response["keys"], int.from_bytes(after[:8], "big") + 1 if after else start
