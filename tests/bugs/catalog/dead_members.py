"""The injected bugs in the rules by which a cluster continues while members stay down."""

from dynafast.client.feed.cursor import Place
from dynafast.copies import pipeline, sources
from dynafast.core.cluster import entries
from dynafast.core.cluster.seats import Seat
from dynafast.core.health.hint_reports import HintReports
from dynafast.core.requests.home_handover import Handover
from dynafast.core.transfer.blockers import Blockers
from dynafast.core.transfer.scheduler import Step, Transfer
from dynafast.core.transfer.seating import Seating
from dynafast.sim.bugs.patches import Bug, Function, around, instead, nothing, skipped


def _take_from_unreachable(ask: Function, seating: Seating, transfers: list[Transfer]) -> None:
    cluster = seating._cluster
    for transfer in transfers:
        giver = seating._needs.giver(transfer.partition)
        if giver is not None and cluster.peers[giver].link is None:
            partition, number, k = cluster.seats.seats_of(giver, transfer.partition)[0]
            transfer.seat, transfer.giver = Seat(partition, number, k + 1), giver
            transfer.finish(Step.ASK)
    ask(seating, [transfer for transfer in transfers if transfer.step is Step.ASK])


def _most_logs_are_read(place: Place, turn: int) -> bool:
    return 2 * len(place.unread_hosts(turn)) <= len(place.logs)


SIBLINGS = ("story: the second update",)
BACKUP = "story: the backup"
BUGS = {
    "seat-from-unreachable": Bug(
        "replacement-beside-an-owner-that-returns",
        ("story: no read of all seats misses",),
        around(Seating, "ask", _take_from_unreachable),
    ),
    "ready-while-copying": Bug(
        "replacement-that-cannot-copy-yet",
        ("story: is not ready",),
        instead(Blockers, "_awaited", lambda _blockers, _transfer, down: down),
    ),
    "increment-without-a-zone": Bug(
        "backups-while-a-zone-is-down",
        (f"{BACKUP} admits",),
        instead(Place, "has_caught_up", _most_logs_are_read),
    ),
    "full-backup-without-quorums": Bug(
        "increment-outlasts-the-loss-of-quorums",
        (f"{BACKUP} is an increment", "backups-work"),
        instead(sources, "_has_quorums", skipped(result=True)),
    ),
    "pages-renew-retries": Bug(
        "backup-gives-up-beside-writes", ("backups-work",), instead(pipeline, "obstacle_of", nothing)
    ),
    "retries-never-renewed": Bug(
        "backup-outlasts-several-outages", (f"{BACKUP} succeeds",), instead(Place, "obstacle", lambda _place: True)
    ),
    "home-ignores-hints": Bug(
        "home-returns-beside-a-dead-member", SIBLINGS, instead(HintReports, "_may_hold_hints", lambda *_: False)
    ),
    "home-ignores-dead-replica": Bug(
        "home-returns-while-a-replica-is-down", SIBLINGS, instead(Handover, "_reaches_replicas", lambda *_: True)
    ),
    "hash-without-removals": Bug(
        "removal-missed-by-one-member",
        ("story: gossip tells",),
        around(entries, "_hash_of", lambda hash_of, entry: hash_of(entry) if entry.member else 0),
    ),
}
