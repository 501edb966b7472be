"""A result backend for Celery, chords included: ``result_backend = "dynafast://127.0.0.1:7411,127.0.0.1:7412"``.

A cluster with keys needs ``result_backend_transport_options = {"ca": "authority.crt", "token": TOKEN}``.

Results are atomic keys, so whoever asks after a task has ended sees that. They end after Celery's ``result_expires``.
May not: be imported without Celery.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, cast

from celery import states
from celery.backends.base import KeyValueStoreBackend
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
    WriteUncertainError,
)
from dynafast.protocol import Next, meaning
from dynafast.protocol.address import parse_address, split_addresses

# Chords are always ordered. Celery's manual tells users of a Redis broker to repeat its `visibility_timeout` here.
_TRANSPORT_OPTIONS = ("ca", "token", "global_keyprefix", "retry_policy", "result_chord_ordered", "visibility_timeout")

_logger = get_logger(__name__)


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

    def _retried[T](self, call: Callable[[], T], *, is_idempotent: bool = True) -> T:
        """Make a *call* until it succeeds or the ``retry_policy`` ends, even without ``always_retry``.

        A worker's calls need this, since their task has run. The reads of a caller fail at once, as with Redis.
        """

        def pause_s(error: DynafastError, pauses_s: Iterator[float], _retries: int) -> float:
            may_run_twice = isinstance(error, WriteUncertainError) and not is_idempotent
            if may_run_twice or not self.exception_safe_to_retry(error):
                raise error
            _logger.warning("The result backend has failed, and tries again: %s", error)
            return next(pauses_s)

        policy = self.retry_policy | {"errback": pause_s}
        return cast(T, retry_over_time(call, DynafastError, **policy))  # type: ignore[no-untyped-call]

    def _store_result(self, *given: Any, **named: Any) -> Any:
        return self._retried(partial(super()._store_result, *given, **named))

    def _save_group(self, group_id: str, result: Any) -> Any:
        return self._retried(partial(super()._save_group, group_id, result))

    # ---- chords

    def on_chord_part_return(self, request: Any, state: str, result: Any, **named: Any) -> None:
        """Count a part of a chord, unless the broker has delivered it before and it was counted then."""
        if not request.group or not request.id:
            super().on_chord_part_return(request, state, result, **named)
            return
        counted = self._client.atomic.sorted_map(self.get_key_for_chord(request.group), ttl=self.chord_expires or None)
        part = f"{request.id}:{request.group_index}"
        if self._retried(partial(counted.get, part)).value is None:
            super().on_chord_part_return(request, state, result, **named)
            self._retried(partial(counted.put, part, b""))

    def _apply_chord_incr(self, header_result_args: Any, body: Any, **named: Any) -> None:
        # A frozen chord has the same ids each time that it is applied.
        counted = self._client.atomic.sorted_map(self.get_key_for_chord(header_result_args[0]))
        self._retried(counted.delete_range)
        super()._apply_chord_incr(header_result_args, body, **named)

    # ---- keys

    def get(self, key: str | bytes) -> bytes | None:
        """Return what a key has. This waits for a rate, since Celery fails a chord whose group it cannot read."""
        read = partial(self._client.atomic.get, _bytes(key))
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
        """Count one part of a chord."""
        return self._retried(partial(self._client.atomic.increment, _bytes(key)), is_idempotent=False)

    def expire(self, key: str | bytes, value: float | None) -> None:
        """Let a key last for *value* seconds from now; None or 0: for ever."""
        self._retried(partial(self._expire, _bytes(key), value))

    def _expire(self, key: bytes, ttl: float | None) -> None:
        # A chord sets the expiry of its parts whatever their state, which must not cut the life of a failure short.
        may_cut = ttl and (not self.failure_expires or self.failure_expires > ttl)
        if may_cut and key.startswith(self.task_keyprefix):
            stored = self.get(key)
            if stored and self.decode(stored)["status"] == states.FAILURE:
                ttl = self.failure_expires
        self._client.atomic.expire(key, ttl or None)
