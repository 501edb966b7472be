"""Records and checkpoints for tests of a replica."""

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica

PARTITIONS = 4
SECOND = 1000 << 16
NOW = 1_700_000_000 * SECOND


def value(*, end: int = 0, counter: int = 1) -> Record:
    return Record([(3, counter, NOW)], [(3, counter, NOW, b"1" * 16, b"v", [], end)])


def checkpoint(replica: Replica) -> None:
    replica.gc.index.store(NOW, everything=True)
    covers = replica.trees.begin_checkpoint()
    assert replica.trees.checkpoint(0, PARTITIONS) is None
    replica.journal.trim(covers)
