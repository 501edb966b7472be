"""A node warns before its certificate expires, and is not ready while it keeps all clients out."""

import pytest

from dynafast.core.health.certificate import DAY_MS, Certificate
from dynafast.core.health.readiness import Readiness
from dynafast.protocol import Op
from dynafast.protocol.access import Rejection, Validity
from tests.core.harness import Cluster
from tests.core.stories import run_ms


@pytest.mark.parametrize(
    ("begins", "ends", "with_ca", "is_required", "warning", "is_ready"),
    [
        (-1, 30.1, False, True, None, True),
        (-1, 29.9, False, True, "expires within 30 days: issue a new one", True),
        (-1, 0.1, True, True, "expires with its CA within a day: replace the CA", True),
        (-1, -0.1, False, True, "has expired, so no client", False),
        (-1, -0.1, False, False, "has expired, so no client", True),
        (0.1, 99, False, True, "is not valid yet", False),
    ],
)
def test_status_at_any_node_and_readiness_follow_the_dates(begins, ends, with_ca, is_required, warning, is_ready):
    cluster = Cluster(2, partitions=2)
    node = cluster.members[0].node
    certificate, now_ms = node.runner.component(Certificate), node.cluster.clock.system_ms
    begins_ms, ends_ms = (now_ms + int(days * DAY_MS) for days in (begins, ends))
    certificate.validity = Validity(begins_ms=begins_ms, ends_ms=ends_ms, ends_with_ca=with_ca)
    certificate.is_required = is_required
    run_ms(cluster, 3_000)
    own, other = (cluster.client(number).ask(Op.STATUS, None)[2] for number in (0, 1))
    assert own["certificate"]["expires_s"] == pytest.approx(ends * DAY_MS / 1000, abs=5)
    assert "certificate" not in other
    warnings = [text for member in other["members"] for text in member["warnings"]]
    assert [warning in text for text in warnings] == [True] * bool(warning)
    assert (Readiness(node.cluster, node.runner).problem() is None) == is_ready


@pytest.mark.parametrize(
    ("rejection", "is_required", "warning", "is_ready"),
    [
        (Rejection.UNTRUSTED_CA, True, "from a CA that its authority.crt lacks", False),
        (Rejection.UNTRUSTED_CA, False, "from a CA that its authority.crt lacks", True),
        (Rejection.REVOKED, True, "was revoked", True),
        (Rejection.FOR_WEB, True, "issued with --web", True),
    ],
)
def test_a_rejected_certificate_is_unready_only_if_no_client_accepts_it(rejection, is_required, warning, is_ready):
    cluster = Cluster(1, partitions=1)
    node = cluster.members[0].node
    certificate = node.runner.component(Certificate)
    certificate.validity = Validity(begins_ms=0, ends_ms=2**60, rejection=rejection)
    certificate.is_required = is_required
    run_ms(cluster, 3_000)
    [member] = cluster.client(0).ask(Op.STATUS, None)[2]["members"]
    assert [warning in text for text in member["warnings"]] == [True]
    assert (Readiness(node.cluster, node.runner).problem() is None) == is_ready


def test_the_log_has_each_warning_once(monkeypatch):
    cluster = Cluster(1, partitions=1)
    node, hints = cluster.members[0].node, []
    monkeypatch.setattr(node.runner, "trace", lambda event, **fields: event == "keys.expire" and hints.append(fields))
    node.runner.component(Certificate).validity = Validity(begins_ms=0, ends_ms=node.cluster.clock.system_ms + 2_000)
    run_ms(cluster, 5_000)
    assert [(line["days"], "has expired" in line["hint"]) for line in hints] == [(0, False), (-1, True)]
