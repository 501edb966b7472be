"""Whether the disks of a cluster can take a benchmark's records."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from dynafast.load.errors import LoadError
from dynafast.protocol.address import parse_address
from dynafast.text.wording import size_text

OVERHEAD = 150  # bytes allowed for the metadata of a record and its entry in the expiry index
HEADROOM = 2  # for compaction, as in docs/operations/sizing.md


def unknown_disks(status: Mapping[str, Any]) -> list[str]:
    """Return the names of the live members that have not reported their free space."""
    return [member["name"] for member in status["members"] if member["alive"] and not member.get("disk")]


def check_space(status: Mapping[str, Any], records: int, record_size: int) -> None:
    """Raise `LoadError` if a disk that *status* describes has too little spare space for its share of the records.

    Nodes are taken to share a disk if they have the same host in their addresses, and disks of the same size.
    """
    disks = defaultdict(list)
    for member in status["members"]:
        if member["alive"] and member.get("disk"):
            disks[parse_address(member["address"]).host, member["disk"]["size"]].append(member)
    for members in disks.values():
        copies = sum(member["seats"] or 0 for member in members) / status["cluster"]["partitions"]
        needed = round(HEADROOM * copies * records * (record_size + OVERHEAD))
        spare = min(member["disk"]["spare"] for member in members)
        if needed > spare:
            names = ", ".join(member["name"] for member in members)
            raise LoadError(
                f"{records:,} records need about {size_text(needed)} on the disk of {names}, which can spare "
                f"{size_text(spare)}. Use fewer or smaller records"
            )
