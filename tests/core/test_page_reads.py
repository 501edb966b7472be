"""PAGE, through the shipped consumer: every state once and in order, in bounded pages, and only what a token allows."""

from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dynafast._ext.keys import item_key
from dynafast._ext.states import StatePage
from dynafast.client.calls.apply import states_in
from dynafast.core.copies import page_reads
from dynafast.core.copies.page_reads import PageReads
from dynafast.core.feed import reads
from dynafast.core.feed.reads import FeedReads
from dynafast.protocol import ATOMIC_PREFIX, KEEPS_VALUE, Op, cursor_parts, messages
from tests.core.listing import filled, pages_of, rows_of


@pytest.mark.parametrize("nodes", [1, 5])
def test_the_pages_are_one_sorted_run_and_each_cursor_resumes_it(nodes):
    stage, client, keys = filled(nodes)
    pages = list(pages_of(client, "packed_page"))
    assert [row[0] for row in rows_of(pages)] == sorted(keys, key=stage.stored)
    assert max(len(page.states) for page in pages) <= 34
    assert all(page.scanned for page in pages[1:])
    for index in (0, 1, len(pages) // 2):
        assert rows_of(pages_of(client, "packed_page", pages[index].cursor)) == rows_of(pages[index + 1 :])


def test_packed_pages_have_the_states_of_the_feed():
    _, client, _ = filled(3, 10)
    for value in (b"one", b"two", b"three"):
        client.call(lambda call, value=value: call.put(b"siblings", value, ttl=3600))
    client.call(lambda call: call.put(item_key(b"cart", b"item"), b"value"))
    client.call(lambda call: call.delete_many([b"key-1"], {}))
    client.call(lambda call: call.change(b"lock", "set", b"holder", {"fence": 7}, timeout=None))
    changes = [change for page in pages_of(client, "page") for change in page.changes]
    assert len(changes) == 12
    assert rows_of(pages_of(client, "packed_page")) == StatePage.of(changes).rows()


def test_of_an_expired_lock_a_packed_page_has_only_the_fence():
    stage, client, _ = filled(3, 0)
    client.call(lambda call: call.change(b"lock", "set", b"holder", {"fence": 7, "ttl": 100}, timeout=None))
    stage.wait(0.2)
    pages = list(pages_of(client, "packed_page"))
    assert [(key, flags, fence) for key, flags, _, fence, _ in rows_of(pages)] == [
        (ATOMIC_PREFIX + b"lock", KEEPS_VALUE, 7)
    ]
    assert not any(state.versions for page in pages for state in states_in(page.states))
    assert not any(page.changes for page in pages_of(client, "page"))


def test_equal_replicas_confirm_a_page_without_reading_it():
    stage, client, keys = filled(3)
    stage.rest()
    with patch.object(FeedReads, "read", autospec=True, side_effect=FeedReads.read) as read:
        before = sum(host.node.cluster.replica.records_read for host in stage.hosts)
        assert len(rows_of(pages_of(client, "packed_page"))) == len(keys)
    assert not any(call.args[1] for call in read.call_args_list), "no key needs the feed's read"
    assert sum(host.node.cluster.replica.records_read for host in stage.hosts) - before < 1.5 * len(keys)


def test_a_token_learns_no_other_key_from_any_node(monkeypatch):
    # The sampler takes only real connections.
    monkeypatch.setattr(page_reads, "sample_scan", lambda *_arguments, **_sizes: None)
    stage, _, keys = filled(5)
    for host in stage.hosts:
        found, cursor = [], None
        while True:
            responses = []
            connection = SimpleNamespace(role="client", prefix=b"key-7", unsent=0)
            connection.reply = lambda _id, response, into=responses: into.append(response)
            host.node.runner.component(PageReads)._on_page(connection, 1, messages.Page(b"", cursor, None, True, None))
            stage.until(lambda responses=responses: responses, "the page comes")
            found += StatePage(responses[0]["page"]).keys()
            if (cursor := responses[0]["cursor"]) is None:
                break
            assert cursor_parts(cursor)[1][8:13] in (b"", b"key-7")
        assert sorted(found) == sorted(key for key in keys if key.startswith(b"key-7"))


@pytest.mark.parametrize(
    "fields",
    [
        ["text", None, None, True, None],
        [b"", b"cursor", None, True, None],
        [b"", None, 0, True, None],
        [b"", None, -1, True, None],
        [b"", None, None, 1, None],
        [b"", None, None, True, [None]],
    ],
)
def test_a_malformed_request_is_refused(fields):
    stage, _, _ = filled(1, 0)
    assert stage.ask(stage.hosts[0], Op.PAGE, *fields)[2] == "bad-request"


@pytest.mark.parametrize("malformed", [None, "", [1], [1, 2, 3, 4, 5, False], [1, b"", -1, 0, 0, False]])
def test_a_malformed_state_from_an_agreement_counts_as_none(monkeypatch, malformed):
    stage, client, _ = filled(3, 1)
    client.call(lambda call: call.change(b"lock", "set", b"holder", {}, timeout=None))
    monkeypatch.setattr(reads._Read, "_conclude", lambda *_: False)  # as if the replicas differed
    if malformed is not None:
        monkeypatch.setattr(reads, "atomic_state", lambda _register: malformed)
    states = []
    for host in stage.hosts:
        view = host.node.cluster.view
        host.node.runner.component(reads.FeedReads).read(
            [ATOMIC_PREFIX + b"lock"],
            view,
            lambda votes, hosts, _partition, view=view: view.quorums.agrees(votes, hosts),
            states.extend,
        )
    stage.sim.wait(lambda: None if len(states) == 3 else "the reads are in flight", invariant="progress")
    assert [state and state[1] for state in states] == [b"holder" if malformed is None else None] * 3
