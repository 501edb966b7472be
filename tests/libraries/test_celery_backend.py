"""The result backend by itself: outages, settings and chords."""

import time
from contextlib import ExitStack, contextmanager
from itertools import count
from unittest.mock import patch

import pytest
from celery import Celery
from celery.app.task import Context
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import Signature
from celery.exceptions import ChordError

import dynafast
from dynafast.client.atomic import Atomic
from dynafast.client.maps.blocking import AtomicSortedMap
from dynafast.errors import error_for
from dynafast.testing import Cluster
from tests.cluster.load import eventually

DAY_S = 86_400
CALLS = {"get", "put", "increment", "update", "expire", "delete", "items"}
AT_ONCE = {"retry_policy": {"interval_max": 0.001, "interval_step": 0.001, "max_retries": 2}}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=4) as cluster:
        yield cluster


@pytest.fixture
def backend_with(cluster, request):
    def make(options=AT_ONCE, **settings):
        options = options | {"global_keyprefix": request.node.name}
        url = f"dynafast://{cluster.addresses[0]}"
        return Celery(broker="memory://", backend=url, result_backend_transport_options=options, **settings).backend

    return make


def failing(method, *errors):
    """Let the next calls of a method of atomic keys raise these errors."""
    real, left = getattr(Atomic, method), list(errors)

    def call(*given, **named):
        if left:
            raise left.pop(0)
        return real(*given, **named)

    return patch.object(Atomic, method, call)


def test_a_result_outlasts_two_outages_with_the_default_settings(cluster, backend_with):
    backend, node = backend_with({}), cluster.nodes[0]
    for task in ("first", "second"):
        node.kill()

        # The backend logs each failure, so the outage ends only after one.
        with patch("dynafast.celery._logger.warning", lambda *_: node.running or node.start()):
            backend.mark_as_done(task, "paid")
        assert backend.get_result(task) == "paid"


@pytest.mark.parametrize("code", ["unavailable", "overloaded", "uncertain", "timeout", "starting"])
def test_the_retry_policy_bounds_the_retries_unless_celery_always_retries(backend_with, code):
    errors = [error_for(code, "not now", {})] * 3
    with failing("put", *errors), pytest.raises(type(errors[0])):
        backend_with().mark_as_done("task", 1)
    backend = backend_with(result_backend_always_retry=True)
    with failing("put", *errors):
        backend.mark_as_done("task", 2)
    with failing("get", errors[0]):
        assert backend.get_result("task") == 2
    with failing("get_many", dynafast.BulkError({b"task": errors[0]})):
        assert backend_with(result_backend_always_retry=True).mget([b"none"]) == [None]


@pytest.mark.parametrize("code", ["too-large", "forbidden", "unauthenticated", "bad-request"])
def test_an_error_that_would_recur_is_not_retried(backend_with, code):
    with failing("put", error_for(code, "never", {})), pytest.raises(dynafast.RequestError, match="never"):
        backend_with(result_backend_always_retry=True).mark_as_done("task", 1)


def test_results_are_compressed_and_failures_have_their_own_expiry(cluster, backend_with):
    backend = backend_with(result_compression="gzip", result_failure_expires=9 * DAY_S)
    backend.mark_as_done("good", "a" * 10_000)
    backend.mark_as_failure("bad", ValueError("no"))
    keys = [backend.get_key_for_task(task) for task in ("good", "bad")]
    assert backend_with().get_result("good") == "a" * 10_000
    assert len(backend.get(keys[0])) < 1000
    with cluster.client() as client:

        def days_left():
            return [round((client.atomic.get(key).expires - time.time()) / DAY_S) for key in keys]

        assert days_left() == [1, 9]
        for key in keys:
            backend.expire(key, 2 * DAY_S)
        assert days_left() == [2, 9]


def test_a_chord_waits_for_a_rate_that_refuses_the_read_of_its_group(backend_with):
    backend = backend_with()
    body = backend.app.signature("total", task_id="body")
    backend.apply_chord(("group", [backend.app.AsyncResult("a")]), body)
    backend.mark_as_done("a", "A")
    with patch.object(Signature, "delay") as callback, failing("get", *[error_for("throttled", "slow down", {})] * 2):
        backend.on_chord_part_return(Context(id="a", group="group", chord=body), "SUCCESS", "A")
    callback.assert_called_once_with(["A"])


def test_a_part_of_a_chord_that_is_delivered_again_counts_once(backend_with):
    backend = backend_with(result_chord_join_timeout=0.01)
    body = backend.app.signature("total", task_id="body")
    for _ in range(2):
        backend.apply_chord(("group", [backend.app.AsyncResult(task) for task in "ab"]), body)
        with patch.object(Signature, "delay") as callback:
            for task, calls in [("a", 0), ("a", 0), ("b", 1), ("b", 1)]:
                backend.mark_as_done(task, task.upper(), request=Context(id=task, group="group", chord=body))
                assert callback.call_count == calls
        callback.assert_called_with(["A", "B"])
        assert backend.get_state("body") == "PENDING"


class Chord:
    """A chord of the tasks a, b and c, whose ids begin with *name*."""

    def __init__(self, backend, name=""):
        self.backend, self.name = backend, name
        self.body = backend.app.signature("total", task_id=f"{name}body")
        header = [backend.app.AsyncResult(name + task) for task in "abc"]
        backend.apply_chord((f"{name}group", header), self.body)

    def request(self, task):
        return Context(id=self.name + task, group=f"{self.name}group", chord=self.body)

    def end(self, task):
        self.backend.mark_as_done(self.name + task, task.upper(), request=self.request(task))

    def end_by_counter(self, task):
        """Do as a worker of release 0.6.0, which has only Celery's own counter."""
        self.backend.mark_as_done(self.name + task, task.upper())
        KeyValueStoreBackend.on_chord_part_return(self.backend, self.request(task), "SUCCESS", task.upper())

    @property
    def state(self):
        return self.backend.get_state(self.body.id)


@pytest.fixture
def callback():
    with patch.object(Signature, "delay") as delay:
        yield delay


@contextmanager
def outage_at(number, *, is_applied):
    """Let one call of the client time out, before or after it takes effect. Yield a list that then names it."""
    numbers, struck = count(), []

    def striking(real):
        def call(*given, **named):
            if next(numbers) != number:
                return real(*given, **named)
            struck.append(real.__name__)
            if is_applied:
                real(*given, **named)
            raise error_for("uncertain", "perhaps", {})

        return call

    with ExitStack() as patches:
        for kind in (Atomic, AtomicSortedMap):
            for method in CALLS:
                patches.enter_context(patch.object(kind, method, striking(getattr(kind, method))))
        yield struck


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_chord_ends_once_whichever_call_an_outage_strikes(backend_with, callback, is_applied):
    # However short the outage is, it outlasts this timeout.
    backend = backend_with(result_chord_join_timeout=1e-9)
    methods = set()
    for number in count():
        chord = Chord(backend, f"{number}-")
        callback.reset_mock()
        with outage_at(number, is_applied=is_applied) as struck:
            chord.end("a")
            chord.end("b")
            callback.assert_not_called()
            chord.end("c")
        callback.assert_called_once_with(["A", "B", "C"])
        assert chord.state == "PENDING"
        if not struck:
            break
        methods.update(struck)
    assert methods == CALLS


def test_a_failure_reaches_its_chord_through_a_chain_whichever_call_an_outage_strikes(backend_with, callback):
    backend = backend_with()
    for number in count():
        chord = Chord(backend, f"{number}-")
        chord.end("a")
        chord.end("b")
        last = {"options": {"task_id": f"{number}-c", "group_id": f"{number}-group", "chord": chord.body}}
        with outage_at(number, is_applied=False) as struck:
            backend.mark_as_failure(f"{number}-first", KeyError("milk"), request=Context(chain=[last]))
        assert repr(backend.get_result(chord.body.id)) == repr(ChordError("KeyError('milk')"))
        if not struck:
            break
    callback.assert_not_called()


@pytest.mark.parametrize(("old", "again"), [("a", "b"), ("c", "b"), ("ab", "a"), ("bc", "a")])
def test_workers_that_only_count_share_a_chord(backend_with, callback, old, again):
    chord = Chord(backend_with())
    for task in "abc":
        callback.assert_not_called()
        (chord.end_by_counter if task in old else chord.end)(task)
    chord.end(again)
    callback.assert_called_once_with(["A", "B", "C"])
    assert chord.state == "PENDING"


def test_a_chord_waits_for_each_task_of_a_group_in_its_header(backend_with, callback):
    backend = backend_with(result_chord_join_timeout=0.01)
    app = backend.app
    body = app.signature("total", task_id="body")
    inner = app.GroupResult("inner", [app.AsyncResult("b"), app.AsyncResult("c")])
    backend.apply_chord(("group", [app.AsyncResult("a"), inner]), body)
    for task in "abc":
        callback.assert_not_called()
        backend.mark_as_done(task, task.upper(), request=Context(id=task, group="group", chord=body))
    callback.assert_called_once_with(["A", ["B", "C"]])


def test_two_workers_that_both_see_the_end_send_one_callback(backend_with, callback):
    chord = Chord(backend_with())
    chord.end("a")
    chord.end("b")
    callback.side_effect = lambda _: chord.end("a")
    chord.end("c")
    callback.assert_called_once()


def test_a_chord_ends_if_its_last_worker_dies_and_the_part_is_delivered_again(backend_with, callback):
    chord = Chord(backend_with())
    chord.end("a")
    chord.end("b")
    dying = patch.object(Signature, "delay", side_effect=SystemExit)
    with patch("dynafast.celery._CLAIM_S", 0.01), dying, pytest.raises(SystemExit):
        chord.end("c")
    eventually(lambda: chord.end("c") or callback.called, "the claim has lapsed")
    callback.assert_called_once_with(["A", "B", "C"])


@pytest.mark.parametrize("lost", ["result", "header"])
def test_a_chord_that_cannot_end_fails(backend_with, callback, lost):
    backend = backend_with(result_chord_join_timeout=0.01)
    chord = Chord(backend)
    chord.end("a")
    chord.end("b")
    backend.delete(backend.get_key_for_task("a") if lost == "result" else backend.get_key_for_group("group"))
    chord.end("c")
    assert chord.state == "FAILURE"
    callback.assert_not_called()


def test_a_caller_does_not_wait_for_an_outage(backend_with):
    with failing("get", dynafast.NotReachedError("down")), pytest.raises(dynafast.NotReachedError):
        backend_with().get_state("task")


@pytest.mark.parametrize("url", ["127.0.0.1:1/2", "127.0.0.1:1?timeout=9", "ada:secret@127.0.0.1:1", ""])
def test_a_url_has_nothing_but_addresses(url):
    with pytest.raises(dynafast.ConfigError, match="result_backend must be HOST:PORT") as caught:
        _ = Celery(backend=f"dynafast://{url}").backend
    assert "secret" not in str(caught.value)


def test_no_option_is_ignored(cluster, backend_with):
    with pytest.raises(dynafast.ConfigError, match="no option 'timeout'"):
        backend_with({"timeout": 9})
    assert backend_with({"visibility_timeout": 9}).get_state("task") == "PENDING"
    with pytest.raises(dynafast.ConfigError, match="ca must be given"):
        Celery(backend=f"dynafast+tls://{cluster.addresses[0]}").backend.get_state("task")
