"""Gives the `Gate` the limits in the cluster's settings, and shares the use of their rates with the other nodes.

A report is not sent again if it is lost. So a node counts only what it hears in time: each side of a split may use the
whole rate, and nobody is refused later for what was admitted then.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from dynafast._ext.clock import to_ms
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.gate import Gate, PrefixRule
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.heartbeats import PING_EACH_NS
from dynafast.core.cluster.state import ClusterState
from dynafast.core.settings.sharing import Changes, ClusterSettings
from dynafast.errors import BadRequestError, DynafastError
from dynafast.protocol import messages
from dynafast.protocol.limits import FULL_TENANTS_MAX_COUNT
from dynafast.protocol.prefix_limits import FULL_SECTION, LIMITS_SECTION, Limit, split_pattern

# The time between two reports. In a large cluster it grows as that between heartbeats does.
REPORT_NS = 200_000_000
# All nodes together may hold back so much of a tenant's rate, which spares quiet tenants most reports.
UNREPORTED_NS = 100_000_000
# A peer that has paused must not find more use waiting for it than a tenant's burst can absorb.
REPORTS_MAX = 3
RESPONSE_MS = 30_000
WINDOW_NS = 1_000_000_000


class Enforcement(BackgroundTask):
    """Owns the gate of this node. The request path has it only while there are limits.

    Attributes:
        limits: all limits of the settings by pattern, including those that have expired.
        on_change: gets the gate, or None, whenever the request path does.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.gate = Gate(runner.requests)
        self.limits: dict[bytes, Limit] = {}
        self.on_change: Callable[[Gate | None], None] = lambda _gate: None
        self._expiry_ms: int | None = None
        self._report_ns = 0
        self._window_ns = 0
        self._reports: Counter[Peer] = Counter()
        settings = runner.component(ClusterSettings)
        settings.define(LIMITS_SECTION, check=_check_limit, changed=self._take_limits)
        settings.define(FULL_SECTION, check=_refuse_change, changed=self._take_full, most=FULL_TENANTS_MAX_COUNT)
        self._take_limits(settings.values(LIMITS_SECTION))
        self._take_full(settings.values(FULL_SECTION))

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.LimitUse.served_by(self._hear)

    def tick(self, now_ns: int) -> None:
        """Let limits expire, and report what this node has admitted."""
        if not self.gate.rules:
            return
        if self._expiry_ms is not None and self._now_ms() >= self._expiry_ms:
            self._install()
        if now_ns >= self._window_ns:
            self._window_ns = now_ns + WINDOW_NS
            self.gate.sweep()
        if now_ns >= self._report_ns:
            self._report(now_ns)
        self.tick_by(self._report_ns)

    # ---- the settings

    def _take_limits(self, changes: Changes) -> None:
        for pattern, value in changes.items():
            self.limits.pop(pattern, None)
            # A later release may have written an entry that this one cannot read.
            with suppress(BadRequestError):
                if value is not None:
                    split_pattern(pattern)
                    self.limits[pattern] = Limit.decode(value)
        self._install()

    def _take_full(self, changes: Changes) -> None:
        for tenant, value in changes.items():
            if value is None:
                self.gate.full.pop(tenant, None)
            else:
                self.gate.full[tenant] = int.from_bytes(value)

    def _now_ms(self) -> int:
        return to_ms(self.runner.requests.time)

    def _install(self) -> None:
        """Enforce the limits that have not expired."""
        now_ms = self._now_ms()
        rules = {}
        for pattern, limit in self.limits.items():
            if not 0 < limit.expires_ms <= now_ms:
                rule = self.gate.rules.get(pattern)
                if rule is None or rule.limit != limit:
                    rule = PrefixRule(pattern, limit, self.runner.requests.time)
                rules[pattern] = rule
        self._expiry_ms = min((rule.limit.expires_ms for rule in rules.values() if rule.limit.expires_ms), default=None)
        self.gate.use(rules)
        self.runner.requests.gate = self.gate if rules else None
        self.on_change(self.runner.requests.gate)

    # ---- the rates

    def _report(self, now_ns: int) -> None:
        peers = self.cluster.linked_peers()
        self._report_ns = now_ns + max(REPORT_NS, PING_EACH_NS * len(peers))
        self.gate.report_ns = UNREPORTED_NS / (1 + len(peers))
        if rows := self.gate.take_report(messages.USE_ROWS_MAX):
            request = messages.LimitUse(rows)
            for peer in peers:
                if peer.is_current and self._reports[peer] < REPORTS_MAX:
                    self._reports[peer] += 1
                    self.runner.call(
                        peer, request, RESPONSE_MS, partial(self._end_report, peer), fixed=True, routine=True
                    )

    def _end_report(self, peer: Peer, _response: None, _error: DynafastError | None) -> None:
        self._reports[peer] -= 1
        if not self._reports[peer]:
            del self._reports[peer]

    def _hear(self, connection: Connection, id: int, request: messages.LimitUse) -> None:
        self.gate.hear(request.rows)
        request.reply(connection, id, None)


def _check_limit(pattern: bytes, value: bytes) -> None:
    split_pattern(pattern)
    Limit.decode(value).check()


def _refuse_change(_tenant: bytes, _value: bytes) -> None:
    raise BadRequestError("only nodes decide which tenants store too much")
