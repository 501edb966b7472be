"""Adds a region to a running cluster. The seats that voted before remain the only ones that do, so no quorum changes.

1. The node that is asked checks that every member is up, runs this release, has the same regions and members, and is
   not adding a region itself (MAY_GROW). Two nodes that add different regions at once ask each other, so at most one
   of them continues.
2. It syncs the new facts, and then uses them. Gossip spreads them.
3. The new seats are vacant, so the present nodes claim them. Such a claim needs the consent of every member, and a
   member can give that only once it has the new facts.
4. So when no seat of the region is vacant, all members know it. The region is then *open*, and its nodes may join.

Steps 3 and 4 need no further request, and continue after any restart. ADD_REGION may be repeated, and tells how far
they have come.
"""

from collections.abc import Generator
from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import AskAll, Await, Conversations, Step
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.gossip import Gossip
from dynafast.errors import BadRequestError, RefusedError, StoreError
from dynafast.protocol import Status, is_label, messages
from dynafast.protocol.limits import REGIONS_MAX_COUNT, SEATS_MAX_COUNT
from dynafast.text.advice import IF_SILENT
from dynafast.text.hosts import overlap_of_regions

RESPONSE_MS = 3_000


class RegionGrowth(RequestHandler):
    """Handles ADD_REGION, and MAY_GROW for other nodes that do."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._additions = Conversations(runner, 1, urgent=True, response_ms=RESPONSE_MS)

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.AddRegion.served_by(self._on_add) | messages.MayGrow.served_by(self._on_may_grow)

    def is_open(self, region: int) -> bool:
        """Whether nodes of a region may join."""
        return self._count_vacant(region) == 0

    def _count_vacant(self, region: int) -> int:
        seats, wanted = self.cluster.seats, self.cluster.facts.seats_in(region)
        return sum(seat in wanted for partition in range(seats.partitions) for seat in seats.vacant(partition))

    # ---- the node that is asked

    def _on_add(self, connection: Connection, id: int, request: messages.AddRegion) -> None:
        facts = self.cluster.facts
        _check_names(facts, request)
        if request.name in facts.regions:
            connection.reply(id, self._report(facts, request.name, is_new=False))
            return
        grown = _grown(facts, request, {entry.zone: entry.name for entry in self.cluster.members()})
        self._check_members()
        if request.dry_run:
            connection.reply(id, self._report(grown, request.name, is_new=True))
        else:
            self._check_idle()
            self._additions.respond(connection, id, self._add(grown, request.name))

    def _report(self, facts: ClusterFacts, name: str, *, is_new: bool) -> dict[str, object]:
        """Return the response to ADD_REGION. The region *name* is open once no seat of it is ``vacant``."""
        if name in self.cluster.facts.regions:
            vacant = self._count_vacant(facts.regions.index(name))
        else:
            vacant = facts.partitions * facts.local_replicas
        down = [peer.name for peer in self.cluster.view.peers if not peer.usable]
        return {"regions": list(facts.regions), "primary": facts.primary, "new": is_new, "vacant": vacant, "down": down}

    def _check_members(self) -> None:
        """Raise RefusedError unless every member is up."""
        cluster = self.cluster
        if self.runner.requests.starting or cluster.own.status is not Status.UP:
            raise RefusedError(f"{cluster.own.name} is not serving: ask another node", code="starting")
        for peer in cluster.view.peers:
            if not peer.usable:
                message = f"all members must agree, so try again once {peer.name} responds. {IF_SILENT}"
                raise RefusedError(message, {"name": peer.name}, code="unreachable")

    def _add(self, grown: ClusterFacts, name: str) -> Generator[Step, Any, object]:
        cluster = self.cluster
        request = messages.MayGrow(list(cluster.facts.regions), self._member_ids())
        responses = yield from AskAll({peer: request for peer in cluster.view.peers if not peer.me})
        if responses.problem is not None:
            raise RefusedError(f"not all members agree yet: {responses.problem}", code="change-in-progress")
        self._check_same(request)
        try:
            cluster.save_facts(grown)
        except StoreError as error:
            raise cluster.refusal(error) from error
        yield Await(lambda done: self.runner.after_sync(lambda: done(None)))
        cluster.grow(grown)
        self.runner.component(Gossip).hurry()
        return self._report(grown, name, is_new=True)

    # ---- every member

    def _on_may_grow(self, connection: Connection, id: int, request: messages.MayGrow) -> None:
        self._check_idle()
        self._check_same(request)
        connection.reply(id, None)

    def _check_idle(self) -> None:
        if self._additions.full:
            raise RefusedError(f"{self.cluster.own.name} is adding a region: try again", code="change-in-progress")

    def _check_same(self, request: messages.MayGrow) -> None:
        if tuple(request.regions) != self.cluster.facts.regions or request.members != self._member_ids():
            message = f"{self.cluster.own.name} knows other regions or members: try again"
            raise RefusedError(message, code="change-in-progress")

    def _member_ids(self) -> list[bytes]:
        return sorted(entry.id for entry in self.cluster.members())


def _check_names(facts: ClusterFacts, request: messages.AddRegion) -> None:
    """Raise BadRequestError unless the names in a request fit the cluster."""
    if not is_label(request.name) or not (request.first is None or is_label(request.first)):
        raise BadRequestError("the name of a region must be 1 to 64 letters, digits, dots, dashes or underscores")
    if not facts.regions and request.first is None:
        raise BadRequestError("the present nodes become the primary region, which needs a name: pass --first NAME")
    if facts.regions and request.first not in (None, facts.regions[0]):
        raise BadRequestError(f"the first region is named {facts.regions[0]} already: leave --first out")
    if request.name == request.first:
        raise BadRequestError("the new region needs another name than the first")


def _grown(facts: ClusterFacts, request: messages.AddRegion, zones: dict[str, str]) -> ClusterFacts:
    """Return the facts with the new region. *zones* has the name of a member in each zone. Raises BadRequestError."""
    regions = [*(facts.regions or [str(request.first)]), request.name]
    if facts.regions and facts.primary is None:
        raise BadRequestError(
            "all regions of this cluster vote, so another one would change every majority: "
            "create a cluster with all regions, make it a standby of this one, and fail over"
        )
    if len(regions) > REGIONS_MAX_COUNT:
        raise BadRequestError(f"a cluster can have at most {REGIONS_MAX_COUNT} regions")
    if not facts.can_grow_to(regions):
        raise BadRequestError(
            f"{len(regions)} regions with N={facts.local_replicas} would need over {SEATS_MAX_COUNT} replicas: "
            "create a cluster with a lower N, make it a standby of this one, and fail over"
        )
    if (overlap := overlap_of_regions(regions)) is not None:
        raise BadRequestError(f"{overlap}: choose another name")
    for zone, node in sorted(zones.items()):
        if zone.startswith(request.name):
            raise BadRequestError(f"{node} has the zone {zone}, which would be in the new region: choose another name")
    return facts.grown_to(regions)
