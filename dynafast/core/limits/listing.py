"""Responds to LIMITS with the limits in force, and with their use, which it gathers from the members."""

import heapq
from collections import defaultdict
from collections.abc import Generator, Mapping
from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.gate import PrefixRule
from dynafast.core.background.conversation import AskAll, Conversations, Step
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.core.limits.enforcement import Enforcement
from dynafast.core.limits.stored import StoredBytes
from dynafast.errors import OverloadedError, PeerProtocolError
from dynafast.protocol import messages

REQUESTS_MAX = 16
RESPONSE_MS = 1_000
# A node reports so many of a limit's tenants for each counter.
BUSIEST_COUNT = 8
COUNTERS = ("reads", "writes", "bytes", "refused")


class LimitListing(RequestHandler):
    """Handles LIMITS."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._enforcement = runner.component(Enforcement)
        self._conversations = Conversations(runner, REQUESTS_MAX, urgent=True, response_ms=RESPONSE_MS)

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Limits.served_by(self._list)

    def _list(self, connection: Connection, id: int, request: messages.Limits) -> None:
        prefix = connection.prefix or b""
        if not request.of_all:
            rules = self._enforcement.gate.rules
            expired = [one for one in self._enforcement.limits if one not in rules and one.startswith(prefix)]
            request.reply(connection, id, {"reports": self._reports(prefix), "expired": expired})
        elif self._conversations.full:
            raise OverloadedError(f"{REQUESTS_MAX} LIMITS requests are in flight at this node")
        else:
            self._conversations.respond(connection, id, self._gather(prefix))

    def _rules(self, prefix: bytes) -> list[PrefixRule]:
        """Return the limits that a token with *prefix* may see."""
        return [rule for pattern, rule in sorted(self._enforcement.gate.rules.items()) if pattern.startswith(prefix)]

    def _reports(self, prefix: bytes) -> list[messages.LimitReport]:
        largest = self.runner.component(StoredBytes).largest
        return [
            messages.LimitReport(rule.pattern, rule.totals(), _busiest(rule.recent()), largest.get(rule.pattern))
            for rule in self._rules(prefix)
        ]

    def _gather(self, prefix: bytes) -> Generator[Step, Any, dict[str, object]]:
        cluster = self.cluster
        reports = {cluster.own.name: self._reports(prefix)}
        unreached = []
        if self._rules(prefix):
            asked = [peer for peer in cluster.linked_peers() if peer.is_current and peer.usable]
            responses = yield from AskAll(dict.fromkeys(asked, messages.Limits(of_all=False)))
            for peer, response in responses.results.items():
                try:
                    reports[peer.name] = messages.decode(response.get("reports"), list[messages.LimitReport], "LIMITS")
                except PeerProtocolError:
                    continue
            unreached = sorted(entry.name for entry in cluster.members() if entry.name not in reports)
        by_pattern: dict[bytes, dict[str, messages.LimitReport]] = defaultdict(dict)
        for name, rows in reports.items():
            for report in rows:
                by_pattern[report.pattern][name] = report
        gate = self._enforcement.gate
        full: dict[bytes, list[bytes]] = defaultdict(list)
        for tenant, bound in sorted(gate.full.items()):
            owner = gate.stored_tenant(tenant)
            if owner is not None and owner[1] == tenant and gate.rules[owner[0]].limit.stored == bound:
                full[owner[0]].append(tenant)
        return {
            "limits": [_row(rule, by_pattern[rule.pattern], full[rule.pattern]) for rule in self._rules(prefix)],
            "unreached": unreached,
        }


def _busiest(recent: Mapping[bytes, messages.Counts]) -> list[tuple[bytes, messages.Counts]]:
    if len(recent) <= BUSIEST_COUNT:
        return list(recent.items())
    columns = zip(*recent.values(), strict=True)
    chosen = {name for column in columns for _, name in heapq.nlargest(BUSIEST_COUNT, zip(column, recent, strict=True))}
    return [(name, recent[name]) for name in sorted(chosen)]


def _row(rule: PrefixRule, reports: Mapping[str, messages.LimitReport], full: list[bytes]) -> dict[str, object]:
    """Describe a limit. Its use is that of its busiest tenant, for each counter."""
    by_tenant: dict[bytes, list[messages.Counts]] = defaultdict(list)
    for report in reports.values():
        for tenant, counts in report.recent:
            by_tenant[tenant].append(counts)
    sums = [[sum(column) for column in zip(*counts, strict=True)] for counts in by_tenant.values()]
    use: dict[str, int | None] = {name: max((one[i] for one in sums), default=0) for i, name in enumerate(COUNTERS)}
    use["stored"] = max((report.stored for report in reports.values() if report.stored is not None), default=None)
    return {
        "pattern": rule.pattern,
        "limit": rule.limit.encode(),
        "use": use,
        "full": full,
        "totals": {node: dict(zip(COUNTERS, report.total, strict=True)) for node, report in reports.items()},
    }
