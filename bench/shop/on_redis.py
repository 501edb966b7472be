"""The example shop with its sessions and carts in Redis, for gunicorn. This module is also its session engine.

The client is set up to ride out a failover. It has short timeouts, retries for as long as dynafast's client does, and
leaves a primary that refuses writes. Django's own backend would take any error for a logout; this one raises it.
"""

import os
import time
from collections.abc import Callable
from typing import Any

import carts
import redis
import settings
from django.contrib.sessions.backends.base import SessionBase, UpdateError
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

RETRY_S, PAUSE_S = 5.0, 0.1
WAIT_REPLICAS, WAIT_MS = int(os.environ["SHOP_WAIT_REPLICAS"]), 800
ATTEMPT: dict[str, Any] = {"socket_timeout": 1.0, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}

addresses = [(host, 26379) for host in os.environ["SHOP_SENTINELS"].split(",")]
manager = Sentinel(addresses, sentinel_kwargs=ATTEMPT)
sentinels = tuple(manager.sentinels)
primary = manager.master_for("mymaster", decode_responses=True, **ATTEMPT)


def retried(command: Callable[[], Any]) -> Any:
    """Run an idempotent command. After an error, connect again, which asks a sentinel for the primary."""
    deadline = time.monotonic() + RETRY_S
    while True:
        try:
            return command()
        except redis.RedisError:
            manager.sentinels = list(sentinels)  # redis-py would stay with one that is cut off with the old primary
            primary.connection_pool.disconnect(inuse_connections=False)
            if time.monotonic() > deadline:
                raise
        time.sleep(PAUSE_S)


def written(queue: Callable[[Any], Any]) -> Any:
    """Run the commands that *queue* adds to a pipeline, until enough replicas have them. Return the first result."""

    def write() -> Any:
        first, *_, replicas = queue(primary.pipeline(transaction=False)).wait(WAIT_REPLICAS, WAIT_MS).execute()
        if replicas < WAIT_REPLICAS:
            raise redis.TimeoutError("no replica has confirmed the write")
        return first

    return retried(write)


class SessionStore(SessionBase):
    """A string for each session. An update is conditional, so that it cannot undo a logout."""

    def load(self) -> dict[str, Any]:
        found = retried(lambda: primary.get(f"session/{self.session_key}"))
        if found is None:
            self._session_key = None
            return {}
        return self.decode(found)

    def exists(self, session_key: str) -> bool:
        return bool(retried(lambda: primary.exists(f"session/{session_key}")))

    def create(self) -> None:
        self._session_key = self._get_new_session_key()
        self.save(must_create=True)
        self.modified = True

    def save(self, must_create: bool = False) -> None:  # noqa: FBT001, FBT002 - Django's signature
        if self.session_key is None:
            self.create()
            return
        key, data = f"session/{self.session_key}", self.encode(self._get_session(no_load=must_create))
        if not written(lambda pipe: pipe.set(key, data, ex=self.get_expiry_age(), xx=not must_create)):
            raise UpdateError

    def delete(self, session_key: str | None = None) -> None:
        key = f"session/{session_key or self.session_key}"
        written(lambda pipe: pipe.set(key, "", ex=1).delete(key))  # a retried DEL alone would leave nothing to wait for


class Cart:
    """A hash for each cart."""

    def __init__(self, user: str) -> None:
        self._key = f"cart/{user}"

    def quantities(self) -> dict[str, int]:
        found = retried(lambda: primary.hgetall(self._key))
        return {product: int(quantity) for product, quantity in found.items() if int(quantity)}

    def set(self, product: str, quantity: int) -> None:
        written(lambda pipe: pipe.hset(self._key, product, quantity).expire(self._key, carts.TTL))

    def renew(self) -> None:
        retried(lambda: primary.expire(self._key, carts.TTL))


def application() -> Any:
    """Return the shop's WSGI application, with these classes in place of its own."""
    settings.SESSION_ENGINE, carts.Cart = __name__, Cart
    import shop  # it reads the settings

    return shop.application
