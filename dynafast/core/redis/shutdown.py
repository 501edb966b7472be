"""Sends the Redis clients of a node away. A node does this first when it stops cleanly, or finishes leaving.

They go to another node when their connection ends, but not after an error. So the node keeps serving until their
connections are drained. After that it can get no more messages to publish, and says so to its peers.
"""

from dynafast._ext.wire.resp import RespConnection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.monitor import HealthMonitor
from dynafast.core.membership.leave import Leave
from dynafast.core.redis.channels import Channels
from dynafast.core.redis.draining import LINGER_NS, SERVE_NS, Draining
from dynafast.protocol.limits import TIMEOUT_DEFAULT_MS

LIMIT_NS = 9_000_000_000  # in all; a worker has 20 s for its whole stop

assert LIMIT_NS > SERVE_NS + TIMEOUT_DEFAULT_MS * 1_000_000 + LINGER_NS, (
    "The last command on a key must get its reply before its connection is closed."
)


class RedisShutdown(BackgroundTask):
    """Closes the Redis ports of one node permanently.

    Attributes:
        connections: the open Redis connections, the oldest first. The front end keeps them up to date.
        has_begun: whether new connections are refused.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.connections: dict[RespConnection, None] = {}
        self.has_begun = self._is_done = False
        self._draining = Draining()
        self._awaited: list[RespConnection] = []
        self._deadline_ns = 0
        runner.component(Leave).drain_redis = self.drain

    def drain(self) -> bool:
        """Drain the connections, unless that has begun. Return whether they have ended, or their time is over."""
        if not self.has_begun:
            self._begin()
        return self._is_done

    def _begin(self) -> None:
        self.runner.component(HealthMonitor).redis_is_closed = True
        now_ns = self.runner.now_ns
        self.has_begun, self._deadline_ns = True, now_ns + LIMIT_NS
        self._awaited = list(self.connections)
        for connection in self._awaited:
            self._draining.add(connection, now_ns)
        self.tick(now_ns)

    def tick(self, now_ns: int) -> None:
        """Enforce the time limits, and finish once the last connection has sent its replies."""
        if not self.has_begun or self._is_done:
            return
        self._draining.tick(now_ns)
        self._awaited = [connection for connection in self._awaited if not connection.lost]
        if not self._awaited or now_ns >= self._deadline_ns:
            for connection in self._awaited:
                connection.close()
            self._is_done = True
            self.runner.component(Channels).say_goodbye()
