"""What each earlier release knows. The commits that count as released are listed too.

Code that must work beside one of them never asks for a version. It asks `ClusterState.knows` whether a peer has an
operation, or the `FormatStage` whether all members have a format. This table says which releases need
such a branch, and what a peer has if its HELLO lists no operations.
"""

from typing import NamedTuple

from dynafast.protocol import Op


class Release(NamedTuple):
    """A row of `RELEASES`.

    Attributes:
        commit: its hash, since a tag may not travel with the repository.
        store_format: the newest one that it opens.
        new_ops: the names of the operations that it adds to those of the row above.
    """

    commit: str
    store_format: int
    new_ops: str


RELEASES = {  # the oldest first
    "70f80a7": Release(
        "70f80a7a4de046413f06d388d2ef6ec8a999afb7",
        2,
        "HELLO PING GET PUT RING STATUS OK FOUND WRITTEN ERROR PART FETCHED STORED FETCH STORE GOSSIP JOIN CLAIM"
        " ROOTS KEYS READ MERGE TREE ROUND REAP GIVE HINT LEAVE REMOVE WEIGHT PLAN CHECK PERMIT",
    ),
    "0.1.0": Release(
        "762da467342012ca3c847fc98b58cd0a5c018306",
        2,
        "SCAN CHANGE REMIND UNCLAIM UNPERMIT LIST PREPARE ACCEPT PUBLISH",
    ),
    "94c77b2": Release("94c77b2831e13027b98815572c1b8299931ed223", 2, "SAME"),
    "a9cafe9": Release("a9cafe987a9d3395ce82ed88b85e1a68265d22bc", 3, "PIECES RANGE SLICE STREAM UPGRADE COMPACT"),
    "dc38913": Release(
        "dc38913c374be58662c892be4e0e40c789f66fe3",
        3,
        "REPLACE GET_FOR_UPDATE FEED STATES CONFIRM SETTLE APPLY LOAD STANDBY",
    ),
    "8887ba82": Release("8887ba82d1a6da5b3ce810dcde472410ca3a9827", 4, "FENCE PAGE MATCH APPLY_PAGE"),
    "cb20809b": Release("cb20809b9486ef9c54bd66de6e117df834af63ae", 4, "OFFER PREFETCH SLOPPY_RANGE TOP USAGE"),
    "0.2.0": Release(
        "5a703faadf4f4f0e65426fe899e8c8a79cec19ab",
        5,
        "HOME STAY GC_PROMISE GC_ACCEPT GC_VERIFY GC_FENCE GC_FENCED GC_REAP",
    ),
    "0.3.0": Release("3a293be7532d60c8455202a277af176f1bb7a943", 5, "GOODBYE SUBSCRIPTIONS SCRIPTS"),
    "0.4.0": Release("82efa9e60d69ca7b417fabc49f2fc1c0dff074f9", 5, "HORIZON PROMISE LOCAL_PAGE"),
    "0.5.0": Release("6ef522a0f6783a7b9517b7691a1880907b41b20f", 5, "PROPOSE"),
}


def ops_of(name: str) -> frozenset[Op]:
    """Return all operations of a release."""
    rows = list(RELEASES.values())[: list(RELEASES).index(name) + 1]
    return frozenset(Op[op] for row in rows for op in row.new_ops.split())


UNLISTED_OPS = ops_of("0.1.0")  # of a peer whose HELLO lists none, as is the case before a9cafe9
