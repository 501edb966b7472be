"""Atomic keys: `Client.atomic` and `AsyncClient.atomic`.

The nodes agree on each change of an atomic key, so every call sees all that was done before it. That takes a majority
of the key's replicas: without one, calls raise `UnavailableError`. Atomic keys are apart from the others: `Client.get`
does not see what is written here.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.client.atomic.aio import AsyncAtomic
from dynafast.client.atomic.blocking import Atomic

__all__ = ["AsyncAtomic", "Atomic"]
