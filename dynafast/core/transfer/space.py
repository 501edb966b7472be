"""Pauses the transfers to this node while its disk has no space to spare, so that they never make it refuse clients.

A paused transfer keeps what it has copied, and its source keeps the seat. A handover that has begun is never paused,
since nobody serves the seat until it ends.
"""

from contextlib import closing

from dynafast._ext.data.replica import MODE_PULLED
from dynafast.core.background.conversation import Conversation
from dynafast.core.cluster.state import ClusterState
from dynafast.core.transfer.scheduler import Transfer
from dynafast.errors import DynafastError

PAUSED = "the disk is nearly full"


def must_pause(cluster: ClusterState, transfer: Transfer) -> bool:
    """Whether *transfer* may fetch no records now."""
    return is_short_of_space(cluster) and can_wait(cluster, transfer)


def is_short_of_space(cluster: ClusterState) -> bool:
    """Whether the disk has no space to spare for streams."""
    space = cluster.store.space()
    return space is not None and not space.spare


def can_wait(cluster: ClusterState, transfer: Transfer) -> bool:
    """Whether *transfer* brings a partition that is new to this node, and has no seat yet."""
    return transfer.seat is None and cluster.replica.mode(transfer.partition) == MODE_PULLED


def while_space_lasts(cluster: ClusterState, transfer: Transfer, fetching: Conversation) -> Conversation:
    """Run *fetching*, but end it with the error `PAUSED` before any step at which the transfer must pause."""
    result, error = None, None
    with closing(fetching):
        while not must_pause(cluster, transfer):
            try:
                step = fetching.send(result) if error is None else fetching.throw(error)
            except StopIteration:
                return
            try:
                result, error = (yield step), None
            except DynafastError as failure:
                error = failure
    raise DynafastError(PAUSED)
