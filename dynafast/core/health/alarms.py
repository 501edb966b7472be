"""What an operator must fix at this node, or should know about it.

Responses to heartbeats carry these alarms, so that ``status`` shows them at any node. They are:

* The disk is full: the store refuses every write until space is freed. This is logged when it begins and when it
  ends, not for each write. The store notices free space only when it writes, so this task tries a small write each
  second.
* The store refuses writes for another reason, which is handled likewise, or has stalled for several seconds.
* The store has a warning of its own, such as for a deleted WAL or for few inodes. Each new one is logged.
* A file is corrupt (`dynafast.core.repair.corrupt_files`).
* This node has refused another node that was started on an old copy of its data directory. The process of that node has
  ended, and only its own log and the nodes that refused it know why.
* Members of another cluster call this node. It was probably one of them, and has founded a cluster of its own because
  its data directory was empty.
* A member runs a release or a data format that this node does not serve with. That is logged once.
* No other machine has reached this new node (`dynafast.core.membership.reachability`).
* A clock is wrong, or nobody has vouched for this node (`Timekeeper`).
* The certificate expires soon, or has expired (`Certificate`).
* The revocations in this node's file are too many to be spread (`Revocations`).
* An option of this node takes something from the whole cluster (`OptionComparison`).
* The node has refused requests as ``overloaded`` in the last minute (`dynafast.core.health.refusals`).
"""

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.identity import put_entries
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.certificate import Certificate
from dynafast.core.health.options import OptionComparison
from dynafast.core.health.refusals import RecentRefusals
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.core.membership.reachability import is_unreached, unreached_text
from dynafast.core.settings.revocations import Revocations
from dynafast.errors import RefusedError, StoreError
from dynafast.protocol import is_label
from dynafast.storage.interface import Batch

TRY_NS = 1_000_000_000
STALL_NS = 5_000_000_000  # shorter write stalls are not reported
FLOW_NS = 200_000_000  # between two looks at writes that are not stalled
UNREACHED_NS = 5_000_000_000  # by then the members have usually called a new node
REMEMBER_NS = 3_600_000_000_000  # an old copy is reported this long after it was refused last
STRANGER_NS = 60_000_000_000  # another cluster is reported this long after its last call
TOLD_MAX = 8  # sentences of one node
TOLD_SIZE = 300  # characters of one sentence

FULL = "the disk is full: this node rejects writes until space is freed"
UNWRITABLE = "this node refuses writes: check its disk. It retries every few seconds ({})"
STALLED = "writes are stalled: the disk is too slow or not responding"


class Alarms(BackgroundTask):
    """Knows what an operator should be told about this node.

    Attributes:
        disk: the warnings about corrupt files.
        neighbours: the supervisor's warnings about other workers of this machine, which cannot start.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.disk: list[str] = []
        self.neighbours: list[str] = []
        self._full = False
        self._refusal: str | None = None  # why writes are refused, if not for a full disk
        self._of_store: list[str] = []  # `Store.warnings` at the last tick
        self._flowed_ns: int | None = None  # when writes were last seen not to be stalled
        self._stalled = False
        self._try_ns = 0
        self._started_ns: int | None = None
        self._unreached = False
        self._overload = RecentRefusals()
        self._copies: dict[bytes, int] = {}  # node that ran on an old copy -> when this node last refused it
        self._incompatible: dict[Peer, str] = {}  # why this node does not serve with these peers
        self._stranger: tuple[str, int] | None = None  # the warning about another cluster, and until when it is shown

    @property
    def unwritable(self) -> bool:
        """Whether the store takes no writes, for whatever reason."""
        return self.cluster.store.full or bool(self.cluster.store.refusal) or self._stalled

    def sentences(self) -> list[str]:
        """Return the alarms, a sentence each."""
        told = [FULL] if self._full else []
        if self._refusal:
            told.append(UNWRITABLE.format(self._refusal))
        if self._stalled:
            told.append(STALLED)
        told += self._of_store
        told += self.disk
        if self._unreached:
            told.append(unreached_text(self.cluster))
        requests = self.runner.requests
        if requests.unvouched is not None and not (requests.starting or self.cluster.clock.ahead):
            told.append(requests.unvouched)
        component = self.runner.component
        told += component(Timekeeper).warnings()
        told += component(Certificate).warnings()
        told += component(Revocations).warnings
        told += component(OptionComparison).warnings()
        if self._stranger is not None and self.runner.now_ns < self._stranger[1]:
            told.append(self._stranger[0])
        if self._copies or self._incompatible:
            told += self._about_refused_members()
        told += self.neighbours
        told += self._overload.warnings()
        return [text[:TOLD_SIZE] for text in told[:TOLD_MAX]] if told else told

    def _about_refused_members(self) -> list[str]:
        entries = self.cluster.membership.entries
        since_ns = self.runner.now_ns - REMEMBER_NS
        copies = sorted(
            entries[id].name for id, seen_ns in self._copies.items() if seen_ns > since_ns and entries[id].member
        )
        told = [f"refused {name}, which was started on a copy of its data directory" for name in copies]
        return told + [problem for peer, problem in self._incompatible.items() if entries[peer.id].member]

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"refused": self._overload.metrics(self.runner.now_ns)}

    def refused(self, id: bytes, refusal: RefusedError) -> None:
        """This node has refused the HELLO of node *id*. Remember that if it runs on a copied data directory."""
        if refusal.code in ("stale-generation", "alive") and id in self.cluster.membership.entries:
            self._copies[id] = self.runner.now_ns

    def found_incompatible(self, peer: Peer, refusal: RefusedError) -> None:
        """The HELLO of a peer has shown that this node cannot serve with it."""
        if peer not in self._incompatible:
            self.runner.trace("peer.incompatible", peer=peer.name, problem=str(refusal))
        self._incompatible[peer] = str(refusal)

    def linked(self, peer: Peer) -> None:
        """See `Component`."""
        self._incompatible.pop(peer, None)

    def called_by_stranger(self, cluster: object, name: object) -> None:
        """Node *name*, a member of another cluster, has called this node."""
        if not isinstance(cluster, bytes) or len(cluster) != len(self.cluster.facts.cluster) or not is_label(name):
            return
        now_ns = self.runner.now_ns
        warning = (
            f"{name} of another cluster ({cluster.hex()}) expects a member at this address. If this node is that "
            "member, stop it: its data directory was empty or not mounted, so it has created a second cluster"
        )
        if self._stranger is None or now_ns >= self._stranger[1]:
            self.runner.trace("cluster.foreign-caller", problem=warning)
        self._stranger = warning, now_ns + STRANGER_NS

    def accepted(self, id: bytes) -> None:
        """This node has accepted the HELLO of node *id*: the node runs on the right data directory again."""
        self._copies.pop(id, None)

    def tick(self, now_ns: int) -> None:
        """Notice when the store begins or stops to refuse writes, when nobody reaches this node, and overload."""
        self._note_unreached(now_ns)
        store = self.cluster.store
        if now_ns >= self._overload.due_ns:
            refused = self.runner.requests.shown_metrics()["errors"].get("overloaded", 0)
            self._overload.sample(now_ns, refused, is_disk_behind=store.pauses or store.throttled)
        if (store.full or store.refusal) and now_ns >= self._try_ns:
            self._try_ns = now_ns + TRY_NS
            self._try_to_write()
        refusal = None if store.full else store.refusal
        if refusal and not self._refusal:
            self.runner.trace("store.unwritable", error=refusal)
        self._refusal = refusal
        known, self._of_store = self._of_store, store.warnings()
        for warning in self._of_store:
            if warning not in known:
                self.runner.trace("store.at-risk", problem=warning)
        # Asking RocksDB is slow. So a recent sight of flowing writes is enough, while a stall is watched at every tick.
        if (
            self._flowed_ns is None
            or store.full
            or refusal
            or (now_ns - self._flowed_ns >= FLOW_NS and not store.pauses)
        ):
            self._flowed_ns = now_ns
        self._stalled = now_ns - self._flowed_ns > STALL_NS
        if store.full != self._full:
            self._full = store.full
            self.runner.trace("store.full" if self._full else "store.has-room", node=self.cluster.own.name)

    def _note_unreached(self, now_ns: int) -> None:
        if self._started_ns is None:
            self._started_ns = now_ns
        unreached = now_ns - self._started_ns >= UNREACHED_NS and is_unreached(self.cluster, self.runner)
        if unreached and not self._unreached:
            self.runner.trace("node.unreached", problem=unreached_text(self.cluster))
        self._unreached = unreached

    def _try_to_write(self) -> None:
        batch = Batch()
        put_entries(batch, [self.cluster.own])  # the same entry is in the store already
        try:
            self.cluster.write(batch)
        except StoreError:
            return


def told_sentences(told: list[str]) -> list[str]:
    """Return the alarms in a peer's response to a heartbeat, without any that break the limits above."""
    return [text for text in told[:TOLD_MAX] if len(text) <= TOLD_SIZE]
