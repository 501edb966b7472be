"""A result backend for Celery, chords included: ``result_backend = "dynafast://127.0.0.1:7411,127.0.0.1:7412"``.

A cluster with keys needs ``result_backend_transport_options = {"ca": "authority.crt", "token": TOKEN}``.

Results are atomic keys, so whoever asks after a task has ended sees that. They end after Celery's ``result_expires``.
May not: be imported without Celery.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, cast

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.result import ResultSet, allow_join_result
from celery.utils.log import get_logger
from kombu.utils.functional import retry_over_time

from dynafast.client.blocking import Client
from dynafast.client.secure import SCHEME, Token
from dynafast.errors import (
    AccessDeniedError,
    BulkError,
    ConfigError,
    DynafastError,
    NotReachedError,
    RequestError,
    ThrottledError,
)
from dynafast.protocol import Next, meaning
from dynafast.protocol.address import parse_address, split_addresses

# Chords are always ordered. Celery's manual tells users of a Redis broker to repeat its `visibility_timeout` here.
_TRANSPORT_OPTIONS = ("ca", "token", "global_keyprefix", "retry_policy", "result_chord_ordered", "visibility_timeout")

# An item beside those of a chord's parts, whose names have a colon.
_CLAIM = b"claim"
# If a worker dies before it has sent a chord's callback, a part that is delivered again after this time sends it.
_CLAIM_S = 60

_logger = get_logger(__name__)
# Celery reads through the same methods for a caller, and for a worker whose task has ended. Only the worker waits.
_task_has_ended = ContextVar("task_has_ended", default=False)


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


def _nodes_in(url: str) -> tuple[str, ...]:
    """Return the addresses in a URL. Raises ConfigError if it has anything else, such as a password or options."""
    nodes = tuple(split_addresses(url.removeprefix("dynafast://").removesuffix("/")))
    for node in nodes:
        parse_address(node.removeprefix(SCHEME), setting="each address in result_backend")
    return nodes


@lru_cache(maxsize=32)
def _shared_client(nodes: tuple[str, ...], ca: Path | str | None = None, token: Token = None) -> Client:
    """Return the client of this process: Celery makes a backend for each thread, greenlet and unpickled result."""
    return Client([node if ca is None else SCHEME + node.removeprefix(SCHEME) for node in nodes], ca=ca, token=token)


class DynafastBackend(KeyValueStoreBackend):  # type: ignore[misc] # Celery has no types
    """Keeps the results of tasks. *url* has the addresses of some nodes, separated by commas."""

    supports_autoexpire = True
    supports_failure_expires = True
    supports_result_compression = True
    implements_incr = True
    persistent = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app=app, url=url, **options)
        self._nodes = _nodes_in(url or "")
        given = app.conf.get("result_backend_transport_options") or {}
        for name in given:
            if name not in _TRANSPORT_OPTIONS:
                raise ConfigError(
                    f"dynafast has no option {name!r} in result_backend_transport_options: remove it. "
                    f"The options are {', '.join(_TRANSPORT_OPTIONS)}"
                )
        self._access = {name: given[name] for name in ("ca", "token") if name in given}
        self.retry_policy: dict[str, Any] = super().retry_policy | given.get("retry_policy", {})
        failure_expires = app.conf.get("result_failure_expires")
        self.failure_expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        """Pickle without the credentials, which come from the app that unpickles."""
        own = {"url": self.url, "expires": self.expires or 0, "serializer": self.serializer, "accept": self.accept}
        return super().__reduce__(args, own | (kwargs or {}))

    def as_uri(self, include_password: bool = False) -> str:  # noqa: ARG002, FBT001, FBT002 - Celery's signature
        """Return the URL, which has no password. Celery's own method cannot parse several addresses."""
        return "dynafast://" + ",".join(self._nodes)

    @property
    def _client(self) -> Client:
        return _shared_client(self._nodes, **self._access)

    # ---- outages

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """Whether the cause of an error may pass. All that Celery retries has the same effect if it runs twice."""
        if isinstance(exc, BulkError):
            return all(map(self.exception_safe_to_retry, exc.failed.values()))
        if isinstance(exc, RequestError) and not isinstance(exc, AccessDeniedError):
            return meaning(exc.code).then is not Next.GIVE_UP
        return isinstance(exc, NotReachedError)

    def _retried[T](self, call: Callable[[], T]) -> T:
        """Make an idempotent *call* until it succeeds or the ``retry_policy`` ends, even without ``always_retry``.

        A worker's calls need this, since their task has run. The reads of a caller fail at once, as with Redis.
        """

        def pause_s(error: DynafastError, pauses_s: Iterator[float], _retries: int) -> float:
            if not self.exception_safe_to_retry(error):
                raise error
            _logger.warning("The result backend has failed, and tries again: %s", error)
            return next(pauses_s)

        policy = self.retry_policy | {"errback": pause_s}

        # The reads within the call must not multiply its tries.
        with _task_has_ended.set(False):
            return cast(T, retry_over_time(call, DynafastError, **policy))  # type: ignore[no-untyped-call]

    def _always_retried[T](self, call: Callable[[], T]) -> T:
        """Do as `_retried` where Celery does not apply ``always_retry`` itself."""
        return cast(T, self._ensure_retryable(self._retried, call))

    def mark_as_failure(self, *given: Any, **named: Any) -> None:
        """Store a failure, and pass it on to the chain or chord of its task."""
        with _task_has_ended.set(True):
            super().mark_as_failure(*given, **named)

    def _store_result(self, *given: Any, **named: Any) -> Any:
        return self._retried(partial(super()._store_result, *given, **named))

    def _save_group(self, group_id: str, result: Any) -> Any:
        return self._retried(partial(super()._save_group, group_id, result))

    # ---- chords

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_named: Any) -> None:  # noqa: ARG002
        """Count a part of a chord, and end the chord after its last part."""
        if request.group and request.id:
            with _task_has_ended.set(True):
                _ChordPart(self, request).finish()

    def _apply_chord_incr(self, header_result_args: Any, body: Any, **named: Any) -> None:
        # A frozen chord has the same ids each time that it is applied.
        key = self.get_key_for_chord(header_result_args[0])
        self._retried(self._client.atomic.sorted_map(key).delete_range)
        self._retried(partial(self.delete, key))
        super()._apply_chord_incr(header_result_args, body, **named)

    # ---- keys

    def get(self, key: str | bytes) -> bytes | None:
        """Return what a key has. Every reader waits for a rate, and a worker also for the end of an outage."""
        read = partial(self._client.atomic.get, _bytes(key))
        if _task_has_ended.get():
            value = self._retried(read).value
        else:
            value = retry_over_time(read, ThrottledError, **self.retry_policy).value  # type: ignore[no-untyped-call]
        assert value is None or isinstance(value, bytes)
        return value

    def mget(self, keys: Iterable[str | bytes]) -> list[bytes | None]:
        """Return what some keys have."""
        names = [_bytes(key) for key in keys]

        # Celery applies `always_retry` to the read of one result, but not to that of several.
        found = self._ensure_retryable(lambda: dict(self._client.atomic.get_many(names)))
        return [found[name].value for name in names]

    def set(self, key: str | bytes, value: str | bytes) -> None:
        """Keep a value for as long as results last."""
        self._set_with_state(key, value, states.SUCCESS)

    def _set_with_state(self, key: str | bytes, value: str | bytes, state: str) -> None:
        ttl = self.failure_expires if state == states.FAILURE else self.expires
        self._client.atomic.put(_bytes(key), _bytes(value), ttl=ttl or None)

    def delete(self, key: str | bytes) -> None:
        """Delete a key."""
        self._client.atomic.delete(_bytes(key))

    def incr(self, key: str | bytes) -> int:
        """Add 1 to the counter of a chord."""
        return self._client.atomic.increment(_bytes(key), ttl=self.chord_expires or None)

    def expire(self, key: str | bytes, value: float | None) -> None:
        """Let a key last for *value* seconds from now; None or 0: for ever."""
        self._always_retried(partial(self._expire, _bytes(key), value))

    def _expire(self, key: bytes, ttl: float | None) -> None:
        # A chord sets the expiry of its parts whatever their state, which must not cut the life of a failure short.
        may_cut = ttl and (not self.failure_expires or self.failure_expires > ttl)
        if may_cut and key.startswith(self.task_keyprefix):
            stored = self.get(key)
            if stored and self.decode(stored)["status"] == states.FAILURE:
                ttl = self.failure_expires
        self._client.atomic.expire(key, ttl or None)


def _tasks_of(header: Iterable[Any]) -> list[Any]:
    """Return the result of each task that a chord waits for. If a chain ends in a group, that is each of its tasks."""
    return [task for part in header for task in (_tasks_of(part) if isinstance(part, ResultSet) else [part])]


class _ChordPart:
    """A task of a chord's header that has ended. Each of its steps can be repeated, so an outage only delays it.

    Each part has an item, so the number of items tells when all have ended. To spare the earlier parts that read, a
    part also adds to the counter that Celery's key-value backends keep, at least once. Workers of release 0.6.0 know
    only that counter. Several workers can see the end, so one of them must claim it.
    """

    def __init__(self, backend: DynafastBackend, request: Any) -> None:
        self._backend = backend
        self._request = request
        self._callback = maybe_signature(request.chord, app=backend.app)
        self._counter = backend.get_key_for_chord(request.group)
        self._items = backend._client.atomic.sorted_map(self._counter, ttl=backend._chord_result_expires or None)
        self._name = f"{request.id}:{request.group_index}"
        self._token = secrets.token_bytes()

    def finish(self) -> None:
        """Count the part. If it is the last one, send the chord's callback, or fail that."""
        backend = self._backend
        header = None
        try:
            header = backend.restore_group(self._request.group)
            results = self._results_if_last(header)
        except Exception as error:  # noqa: BLE001 - a join raises what a task of the header has raised
            if backend._always_retried(self._claim):
                self._fail(repr(error), error)
                self._clean_up(header)
            return
        if results is None:
            self._extend_chord()
        elif backend._always_retried(self._claim):
            self._send(results)
            self._clean_up(header)

    def _results_if_last(self, header: Any) -> list[Any] | None:
        """Return the results of the *header*; None if some parts are still to come, or the chord has ended."""
        backend = self._backend
        if header is None:
            # The end of a chord deletes its header, and a worker of release 0.6.0 leaves no claim.
            if backend._always_retried(partial(self._items.get, self._name)).value is not None:
                return None
            raise ChordError(f"the header of the chord {self._request.group} has expired, or was deleted")
        size = self._callback.get("chord_size") or len(_tasks_of(header))
        count = backend._always_retried(self._count)
        if count < size or backend._always_retried(partial(self._ended_parts, count)) < size:
            return None

        # The join's timeout is for results that are missing. An outage or a long header must not use it up.
        timeout = None if header.ready() else backend.app.conf.result_chord_join_timeout
        with allow_join_result():
            return list(header.join(timeout=timeout, propagate=True))

    def _count(self) -> int:
        """Add to the chord's counter, and return it. The part's item says how often it may have done so."""
        self._items.increment(self._name)
        return self._backend.incr(self._counter)

    def _ended_parts(self, count: int) -> int:
        """Return how many parts have certainly ended, once the counter has reached *count*.

        What the items do not account for comes from parts without an item: a worker of release 0.6.0 has run them, or
        the item has expired. With the items 1 and 2, a count of 3 means two parts, and a count of 4 means three.
        """
        tries = [int(value) for name, value in self._items.items() if name != _CLAIM]
        return len(tries) + max(0, count - sum(tries))

    def _claim(self) -> bool:
        """Return whether this worker is the one to end the chord."""
        holder = self._items.update(_CLAIM, lambda token: token or self._token, ttl=_CLAIM_S, keep_ttl=True)
        return holder == self._token

    def _send(self, results: list[Any]) -> None:
        try:
            self._backend.app.amqp._retry_publish(self._callback.delay, results)
        except Exception as error:  # noqa: BLE001 - each broker has errors of its own
            self._fail(f"the callback was not sent: {error!r}", error)

    def _fail(self, reason: str, cause: Exception) -> None:
        """Fail the callback. Celery takes the traceback from the exception that is being handled."""
        _logger.exception("The chord %s has failed: %s", self._request.group, reason)
        error = ChordError(reason)
        error.__cause__ = cause
        self._backend.chord_error_from_stack(self._callback, error)

    def _extend_chord(self) -> None:
        """Keep what the last part will need, counting from now."""
        backend = self._backend
        backend.expire(self._counter, backend.chord_expires)
        backend.expire(backend.get_key_for_group(self._request.group), backend._chord_result_expires)
        backend.expire(backend.get_key_for_task(self._request.id), backend._chord_result_expires)

    def _clean_up(self, header: Any) -> None:
        """Make the claim last, delete the chord, and let the results of its *header* expire like any others."""
        backend = self._backend
        backend._always_retried(partial(self._items.put, _CLAIM, self._token))
        for key in (backend.get_key_for_group(self._request.group), self._counter):
            backend._always_retried(partial(backend.delete, key))
        for part in _tasks_of(header or ()):
            backend.expire(backend.get_key_for_task(part.id), backend.expires)
