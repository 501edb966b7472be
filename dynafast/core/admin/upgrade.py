"""UPGRADE, which confirms that a rolling upgrade is complete. It changes nothing."""

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.errors import RefusedError
from dynafast.protocol import messages
from dynafast.protocol.limits import REVISION


class UpgradeCheck(RequestHandler):
    """Tells an operator whether all members are up, and run this release."""

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Upgrade.served_by(self._handle)

    def _handle(self, connection: Connection, id: int, request: messages.Upgrade) -> None:
        self._check_members()
        request.reply(connection, id, {"stage": "enabled_5", "revision": REVISION})

    def _check_members(self) -> None:
        members = [self.cluster.peers[entry.id] for entry in self.cluster.members()]
        problems = {
            peer.name: "runs an earlier release: install the current one there"
            for peer in self.cluster.outdated_members()
        }
        problems |= {peer.name: "is not responding" for peer in members if not (peer.me or peer.usable)}
        if problems:
            message = "; ".join(f"{name} {problem}" for name, problem in sorted(problems.items()))
            raise RefusedError(message, code="unreachable")
