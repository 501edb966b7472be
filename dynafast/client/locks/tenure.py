"""The calls with which one holder takes, extends and releases a lock.

Each change names the version that the holder has seen last. Only the holder writes its id, so a key that has another
version but still this id was extended: by an attempt whose outcome is unknown, by another thread, or by `expire`.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Generator
from typing import Any

from dynafast._ext.client.process import current_process
from dynafast.client.atomic_calls import change, read
from dynafast.client.calls import Call, Step
from dynafast.client.calls.atomic import atomic_value
from dynafast.errors import DynafastError, LockHeldError, LockLostError, RefusedError, WriteUncertainError


class Tenure:
    """One holder's claim to a lock, from its first try until its release.

    Attributes:
        may_have_key: whether the key may have this holder's id, so that it must be released.
        until: the time on the core's clock before which the lock has not expired.
        is_lost: whether the key was found without this holder's id.
    """

    def __init__(self, name: bytes, id: bytes) -> None:
        self._name = name
        self._id = id
        self._version = 0
        self.may_have_key = False
        self.until = 0.0
        self.is_lost = False
        self._process = current_process()

    @property
    def is_inherited(self) -> bool:
        """Whether this is the copy in a forked child. The claim remains the parent's, and the child may not use it."""
        return self._process != current_process()

    def take(self, call: Call, ttl_s: float) -> Generator[Step, Any, int]:
        """Try once to take the lock, and return the fencing token. Raises `LockHeldError` if somebody else has it."""
        version = 0
        was_uncertain = self.may_have_key
        if was_uncertain:
            found = yield from read(call, self._name)
            version = found.version if found.value == self._id else 0
        self.may_have_key = True
        try:
            yield from self._write(call, version, ttl_s)
        except DynafastError as error:
            self.may_have_key = was_uncertain or isinstance(error, WriteUncertainError)
            if _is_conflict(error):
                raise LockHeldError(f"the lock {self._name!r:.100} is held by somebody else") from None
            raise
        return self._version

    def extend(self, call: Call, ttl_s: float) -> Generator[Step, Any]:
        """Let the lock last for at least *ttl_s* from now. Raises `LockLostError` if it is gone."""
        while True:
            try:
                return (yield from self._write(call, self._version, max(ttl_s, self.until - call.after(0))))
            except RefusedError as error:
                if not _is_conflict(error):
                    raise
            yield from self._find_again(call)

    def release(self, call: Call) -> Generator[Step, Any]:
        """Free the lock. Raises `LockLostError` if it is gone."""
        if not self._version:
            yield from self._find_again(call)
        while True:
            try:
                yield from change(call, self._name, "delete", version=self._version)
            except RefusedError as error:
                if not _is_conflict(error):
                    raise
            else:
                return
            yield from self._find_again(call)

    def _write(self, call: Call, version: int, ttl_s: float) -> Generator[Step, Any]:
        """Replace a version of the key. The action ``expire`` would not tell the new version."""
        self._check_process()
        began = call.after(0)
        written = yield from change(call, self._name, "set", self._id, version=version, ttl=ttl_s)
        # If a fork has copied a request in flight, both processes get its result.
        self._check_process()
        self._note(written, began + ttl_s)

    def _check_process(self) -> None:
        if self.is_inherited:
            raise LockLostError(
                f"the lock {self._name!r:.100} belongs to the process that has forked this one: take it after the fork"
            )

    def _find_again(self, call: Call) -> Generator[Step, Any]:
        """Learn the key's present version and expiry. Raises `LockLostError` unless it has this holder's id."""
        # As a retry, the read passes any limit on the lock's prefix.
        found = atomic_value(*(yield from call.change(self._name, "get", None, {"repeat": True}, timeout=None))[:3])
        if found.value != self._id:
            self.is_lost = True
            raise LockLostError(
                f"the lock {self._name!r:.100} has expired or was deleted while it was held, so somebody else may have "
                "had it. Give it a longer ttl, or pass renew=True"
            )
        self._note(found.version, self.until if found.expires is None else call.after(call.time_until(found.expires)))

    def _note(self, version: int, until: float) -> None:
        """Keep what is known of the newest version. The responses to two threads can come in either order."""
        if version > self._version:
            self._version = version
            self.until = until


def _is_conflict(error: Exception) -> bool:
    return isinstance(error, RefusedError) and error.code == "conflict"
