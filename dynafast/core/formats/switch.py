"""The switch to the new data format, which ``dynafast upgrade`` drives through any one node.

The command has all members reserve the prefix, scans for keys that use it, and then asks for the switch. The switch
takes several steps, and every member must finish each step before the next one begins. The members first check that the
reservation still holds. Then, for each format, they raise their stores to it, and enable it. So new kinds of data exist
only once no member can be started with a release that would misread them. A switch that is interrupted is finished by
running the command again.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from dynafast import messages
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.core.formats.stages import FormatStage, load_stage, save_stage
from dynafast.errors import BadRequestError, DynafastError, RefusedError, RequestError, StoreError
from dynafast.limits import ITEMS_FORMAT, NEWEST_FORMAT
from dynafast.protocol import Op, is_uint

RESPONSE_MS = 3000
# What a client can ask for -> the steps that all members then take, in order.
ROUNDS = {
    "reserve": ("support-5", "reserve"),
    "release": ("release",),
    "switch": ("support-5", "check", "raise", "enable", "raise-4", "enable-4", "raise-5", "enable-5"),
}
STEPS = {
    **dict.fromkeys(
        ("support-5", "support-4", "check", "release"), FormatStage.OLD
    ),  # earlier releases refuse the first
    "reserve": FormatStage.RESERVED,
    "raise": FormatStage.RAISED,
    "enable": FormatStage.ENABLED,
    "raise-4": FormatStage.RAISED_4,
    "enable-4": FormatStage.ENABLED_4,
    "raise-5": FormatStage.RAISED_5,
    "enable-5": FormatStage.ENABLED_5,
}
# What a node tells its peers once it has reached a stage.
FOLLOW = {"follow": FormatStage.ENABLED, "follow-4": FormatStage.ENABLED_4, "follow-5": FormatStage.ENABLED_5}
EARLIER = "it runs an earlier release: install the current one there"


class FormatSwitch(RequestHandler):
    """Handles UPGRADE, and keeps nodes of earlier releases out of a cluster that has switched."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._enter(load_stage(cluster.store))

    def _enter(self, stage: FormatStage) -> None:
        self.stage = stage
        requests = self.runner.requests
        requests.reserves_prefix = stage >= FormatStage.RESERVED
        requests.stored_format = stage.stored
        requests.enabled_format = stage.enabled

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Upgrade.served_by(self._handle)

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"format": self.stage.enabled}

    def told(self) -> dict[str, object]:
        """Return the fields of this node's HELLOs: the newest format that it knows, and its stage."""
        return {"formats": NEWEST_FORMAT, "stage": int(self.stage)}

    def check_peer(self, hello: Mapping[Any, Any]) -> None:
        """Check the HELLO of a node of this cluster, and follow it if it has switched. Raises RefusedError."""
        known = hello.get("formats")
        if self.stage >= FormatStage.RAISED and not (is_uint(known) and known >= self.stage.stored):
            raise RefusedError(
                f"the cluster uses data format {self.stage.stored}, which the release of the other node does not know:"
                " install the current release there",
                code="version-mismatch",
            )
        ops = hello.get("ops")
        if self.runner.requests.write_guard is not None and not (isinstance(ops, list) and Op.STANDBY in ops):
            message = "this cluster is a standby, and the release of the other node would take writes: upgrade it"
            raise RefusedError(message, code="version-mismatch")
        if is_uint(stage := hello.get("stage")) and stage >= FormatStage.ENABLED:
            self._follow(max(enabled for enabled in FOLLOW.values() if enabled <= stage))

    def _follow(self, stage: FormatStage) -> None:
        """Switch because a peer has. Its requests may be about items, whose positions depend on the format."""
        try:
            self._advance(stage)
        except StoreError as error:
            # The next HELLO tries again. Until then, this node must at least find the items where its peers put them.
            self.runner.requests.stored_format = max(self.stage.stored, ITEMS_FORMAT)
            self.runner.trace("store.refused", what="data format", error=str(error))

    def _advance(self, stage: FormatStage) -> None:
        if stage > self.stage:
            save_stage(self.cluster.store, stage)
            self._enter(stage)
            self.runner.trace("format.changed", stage=stage.name.lower())
            for step, reached in FOLLOW.items():
                if stage == reached:  # a node that has joined during the switch has missed its steps
                    peers = self.cluster.linked_peers()
                    self.runner.ask_all(dict.fromkeys(peers, messages.Upgrade(step, False)), RESPONSE_MS)

    def _handle(self, connection: Connection, id: int, request: messages.Upgrade) -> None:

        def done(response: object, error: DynafastError | None) -> None:
            if error is None:
                connection.reply(id, response)
            else:
                connection.fail(id, error.code if isinstance(error, RequestError) else "unavailable", str(error))

        step = request.step
        is_from_peer = not request.for_all and connection.peer is not None
        if request.for_all and step in ROUNDS:
            self._run_steps(ROUNDS[step], done)
        elif is_from_peer and step in STEPS:
            self._do(step, done)
        elif is_from_peer and step in FOLLOW:
            self._follow(FOLLOW[step])
            done(_response(self.stage), None)
        else:
            raise BadRequestError("UPGRADE must be [reserve, release or switch, true]")

    def _do(self, step: str, done: Respond[messages.Upgraded]) -> None:
        """Do one step at this node."""
        if step == "release" and self.stage == FormatStage.RESERVED:
            self._enter(FormatStage.OLD)
        if (step == "check" or STEPS[step] >= FormatStage.RAISED) and self.stage == FormatStage.OLD:
            done(None, RefusedError("it has restarted or joined since the keys were checked", code="conflict"))
            return
        try:
            self._advance(STEPS[step])
        except StoreError as error:
            done(None, self.cluster.refusal(error))
        else:
            self.runner.after_sync(lambda: done(_response(self.stage), None))

    def _run_steps(self, steps: Sequence[str], done: Respond[messages.Upgraded]) -> None:
        """Have all members do the first of *steps*, and continue with the rest if all have."""
        members = [self.cluster.peers[entry.id] for entry in self.cluster.members()]
        asked = [peer for peer in members if peer.me or peer.link is None or self.cluster.knows(peer, Op.UPGRADE)]

        def conclude(responses: Responses[messages.Upgraded]) -> None:
            stages = {peer: stage for peer, it in responses.results.items() if (stage := _stage_in(it)) is not None}
            if problems := [_problem(peer, responses.errors.get(peer)) for peer in members if peer not in stages]:
                done(None, RefusedError("; ".join(sorted(problems)), code="unreachable"))
            elif steps[1:]:
                self._run_steps(steps[1:], done)
            else:
                done(_response(min(stages.values())), None)

        requests = dict.fromkeys(asked, messages.Upgrade(steps[0], False))
        self.runner.ask_all(requests, RESPONSE_MS, conclude, own=partial(self._do, steps[0]))


def _response(stage: FormatStage) -> messages.Upgraded:
    return {"stage": stage.name.lower()}


def _stage_in(response: messages.Upgraded) -> FormatStage | None:
    return FormatStage.__members__.get(response["stage"].upper())


def _problem(peer: Peer, error: DynafastError | None) -> str:
    """Say why a member has not taken a step. One that was not asked, or knows no such step, runs an earlier release."""
    reason = EARLIER if error is None or isinstance(error, BadRequestError) else error
    return f"{peer.name} cannot take part: {reason}"
