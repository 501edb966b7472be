"""The checks of a converged cluster pass as they are, and fail without the work that they check."""

from contextlib import nullcontext
from random import Random

import pytest

from dynafast.core.background.chore import Chore
from dynafast.core.background.conversation import Conversations
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.gc.sweep import Sweep
from dynafast.core.membership.leave import Leave
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.protocol import messages
from dynafast.sim.bugs.patches import applied, around, instead, nothing, skipped
from dynafast.sim.checks import fallbacks, replies, upkeep
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.protocol import nothing_malformed
from dynafast.sim.checks.redis_model import ModelKey
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


def idle(cluster):
    cluster.wait(2)
    upkeep.check_nothing_remains(cluster.sim)


def garbage(cluster):
    host = cluster.hosts[0]
    cluster.put(host, KEY, None, cluster.put(host, KEY, b"value"))
    cluster.wait(0.1)
    upkeep.check_garbage_goes(cluster.sim, cluster.sim.time)


def lost_pages(cluster):
    garbage(cluster)
    upkeep.check_nothing_remains(cluster.sim)


def scrub(cluster):
    cluster.fill(12)
    cluster.rest()
    upkeep.check_scrub(cluster.sim, Random(1))


def failure(cluster):
    fallbacks.check_fallbacks(cluster.sim, Random(2))


def departure(cluster):
    """The other nodes are in a later GC epoch, which no GC brings to the leaving node while a member is down."""
    home, _, target = cluster.holders(KEY)
    [keeper] = cluster.others(KEY)
    target.kill()
    cluster.put(home, KEY, b"value", w=3)
    for host in cluster.besides(target, keeper):
        host.node.cluster.follow_epoch(cluster.sim.running[0].node.coordinator.time)
    assert keeper.node.cluster.replica.hints.pending
    fallbacks.check_leaving(cluster.sim, keeper, target)
    assert keeper.node.cluster.own.status.value == "leaving"


def commands(cluster):
    replies.check_replies(cluster.sim, Random(1))


def messages_of_peers(cluster):
    with nothing_malformed():
        cluster.wait(3)


def with_lost_push(run, model, words):
    return run(model, words[:2] if words[0] in (b"SADD", b"RPUSH", b"SET") else words)


def without_release(_take, collection, slot, _responses):
    del collection._reaps[slot]


CHECKS = [
    (idle, "nothing-remains", instead(Conversations, "_end", nothing)),
    (garbage, "garbage-goes", instead(Sweep, "_step", nothing)),
    (lost_pages, "nothing-remains", around(PageCollection, "_take_confirmations", without_release)),
    (scrub, "scrub-finds", instead(Chore, "run", nothing)),
    (failure, "fallbacks-serve", instead(HintedHandoff, "_send", nothing)),
    (departure, "fallbacks-serve", instead(Leave, "_give", skipped())),
    (commands, "replies-true", around(ModelKey, "run", with_lost_push)),
    (
        messages_of_peers,
        "messages-are-valid",
        around(messages.Roots, "decode_response", lambda decode, request, _result: decode(request, "wrong")),
    ),
]


@pytest.mark.parametrize("is_broken", [False, True])
@pytest.mark.parametrize(("check", "invariant", "bug"), CHECKS, ids=[check.__name__ for check, *_ in CHECKS])
def test_a_check_fails_only_with_a_bug(check, invariant, bug, is_broken, monkeypatch):
    for module, limit in ((upkeep, "IDLE_NS"), (upkeep, "SCRUBBED_NS"), (fallbacks, "HANDOFF_NS")):
        monkeypatch.setattr(module, limit, 5 * SECOND)
    monkeypatch.setattr(upkeep, "FINISHED_NS", 5 * SECOND)
    monkeypatch.setattr(upkeep, "COLLECTED_NS", 15 * SECOND)
    cluster = ScenarioCluster(nodes=4)
    cluster.begin()
    with (
        applied(bug) if is_broken else nullcontext(),
        pytest.raises(ViolationError, match=invariant) if is_broken else nullcontext(),
    ):
        check(cluster)
