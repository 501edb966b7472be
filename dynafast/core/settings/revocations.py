"""The tokens and certificates that were revoked, at any node. No revocation can be taken back."""

import re
from collections.abc import Callable, Iterable

from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster.state import ClusterState
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.errors import BadRequestError, TooLargeError
from dynafast.protocol.access import ID_PATTERN, REVOKED
from dynafast.protocol.limits import REVOKED_MAX_COUNT

TOO_MANY = (
    f"the cluster has more than {REVOKED_MAX_COUNT} revocations, so this node cannot spread those of its file:"
    " copy that to every node"
)


class Revocations(Component):
    """The section `REVOKED` of the settings. Its names are ids, and its values are empty.

    Attributes:
        added: is called when there are more revocations.
        warnings: what an operator must know.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.added: Callable[[], None] = lambda: None
        self.warnings: list[str] = []
        self._settings = runner.component(ClusterSettings)
        self._settings.define(
            REVOKED, check=_check, changed=lambda _: self.added(), most=REVOKED_MAX_COUNT, only_grows=True
        )
        self._ids = self._settings.values(REVOKED)

    def __contains__(self, id: object) -> bool:
        return isinstance(id, str) and id.encode() in self._ids

    def spread(self, listed: Iterable[str]) -> None:
        """Add the revocations in this node's own file to those of the cluster."""
        ids = sorted(id.encode() for id in listed if re.fullmatch(ID_PATTERN, id) and id not in self)
        self.warnings = []
        try:
            if ids:
                self._settings.change(REVOKED, dict.fromkeys(ids, b""))
        except TooLargeError:
            self.warnings = [TOO_MANY]


def _check(name: bytes, value: bytes) -> None:
    if value or not re.fullmatch(ID_PATTERN.encode(), name):
        raise BadRequestError("a revocation must be an id of up to 40 hexadecimal digits, with an empty value")
