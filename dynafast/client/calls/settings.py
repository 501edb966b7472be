"""Calls that change the settings of the cluster (`dynafast.core.settings`)."""

from collections.abc import Generator, Iterable, Mapping
from typing import Any

from dynafast._ext.client.messages import Request
from dynafast.client.calls.base import Step
from dynafast.client.calls.standby import StandbyCalls
from dynafast.errors import IncompleteChangeError, RefusedError, TooLargeError
from dynafast.protocol import Op
from dynafast.protocol.access import REVOKED
from dynafast.protocol.limits import REVOKED_MAX_COUNT

CHANGE_S = 6.0  # a node takes up to 4.5 s to find out which members lack a change


class SettingsCalls(StandbyCalls):
    """SETTINGS, and the changes that are made of it."""

    __slots__ = ()

    def change_settings(self, section: str, changes: Mapping[bytes, bytes | None]) -> Generator[Step, Any, list[bytes]]:
        """Set names, or clear those whose value is None, on all members. Return the names that had values before.

        Raises:
            IncompleteChangeError: some members have not confirmed the change.
        """
        self._renew_limit(max(self._core.timeout_s, CHANGE_S))
        request = Request(Op.SETTINGS, (section, [[name, value] for name, value in changes.items()]))
        try:
            outcome = yield from self._done(None, request, effect=True)
        except RefusedError as error:
            if error.code != "unknown-op":
                raise
            message = "the nodes run release 0.6.0, which has no settings of the cluster: upgrade them"
            raise RefusedError(message, code="version-mismatch") from None
        if outcome["lacking"]:
            raise IncompleteChangeError(outcome["lacking"])
        return list(outcome["existed"])

    def revoke(self, ids: Iterable[str]) -> Generator[Step, Any]:
        """Have all members reject the tokens and certificates with these ids. Raises as `change_settings` does."""
        changes = dict.fromkeys((id.encode() for id in ids), b"")
        if len(changes) > REVOKED_MAX_COUNT:
            raise TooLargeError(f"a cluster can spread at most {REVOKED_MAX_COUNT} revocations, got {len(changes)}")
        yield from self.change_settings(REVOKED, changes)
