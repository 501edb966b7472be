"""A result backend for Celery, chords included: ``result_backend = "dynafast://127.0.0.1:7411,127.0.0.1:7412"``.

A cluster with keys needs ``result_backend_transport_options = {"ca": "authority.crt", "token": TOKEN}``.

Results are atomic keys, so whoever asks after a task has ended sees that. They end after Celery's ``result_expires``.
May not: be imported without Celery.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any

from celery.backends.base import KeyValueStoreBackend

from dynafast.client.blocking import Client
from dynafast.client.secure import SCHEME, Token


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


@lru_cache(maxsize=32)
def _shared_client(nodes: tuple[str, ...], ca: Path | str | None = None, token: Token = None) -> Client:
    """Return the client of this process: Celery makes a backend for each thread, greenlet and unpickled result."""
    return Client([node if ca is None else SCHEME + node for node in nodes], ca=ca, token=token)


class DynafastBackend(KeyValueStoreBackend):  # type: ignore[misc] # Celery has no types
    """Keeps the results of tasks. *url* has the addresses of some nodes, separated by commas."""

    supports_autoexpire = True
    implements_incr = True
    persistent = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app=app, url=url, **options)
        self._nodes = tuple((url or "dynafast://").partition("://")[2].strip("/").split(","))
        given = app.conf.get("result_backend_transport_options") or {}
        self._access = {name: given[name] for name in ("ca", "token") if name in given}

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

    def get(self, key: str | bytes) -> bytes | None:
        """Return what a key has."""
        value = self._client.atomic.get(_bytes(key)).value
        assert value is None or isinstance(value, bytes)
        return value

    def mget(self, keys: Iterable[str | bytes]) -> Iterator[bytes | None]:
        """Return what some keys have."""
        return map(self.get, keys)

    def set(self, key: str | bytes, value: str | bytes) -> None:
        """Keep a value for as long as results last."""
        self._client.atomic.put(_bytes(key), _bytes(value), ttl=self.expires or None)

    def delete(self, key: str | bytes) -> None:
        """Delete a key."""
        self._client.atomic.delete(_bytes(key))

    def incr(self, key: str | bytes) -> int:
        """Count one part of a chord."""
        return self._client.atomic.increment(_bytes(key))

    def expire(self, key: str | bytes, value: float | None) -> None:
        """Let a key last for *value* seconds from now; None or 0: for ever."""
        self._client.atomic.expire(_bytes(key), value or None)
