"""The rules by which a write is ranked once, numbered as in docs/internals/architecture.md, "Last write wins".

A write must not lose to one that was acknowledged before it began, whatever the clocks say. But a write that may have
been visible must never move to another rank. So a write whose rank is too low is refused before anything is stored.

Rule 2 is part of the merge: see `_drop_below_floor` in ``_ext/data/record_ranks.pxi``.

May not: keep state, send, or store. Every function depends on its arguments alone.
"""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport (
    Rank,
    Record,
    Version,
    floor_of,
    is_above,
    is_heir,
    is_overwrite,
    named_floor,
    named_rank,
    rank_of,
    top_of,
    write_name,
)
from dynafast._ext.probes cimport reached


cdef Verdict judge(const Version *version, Record known, Record found, const Attempt *attempt) noexcept:
    """Decide what a coordinator does with a ranked write.

    *known* is all that it knows of the key now. *found* is what replicas had when it asked them, or None.
    """
    cdef bint is_beaten = has_rival(known, version, heirs=False)
    if version.rank < attempt.least_stamp and not attempt.is_retry:
        return ASK if attempt.asked == NOBODY else LATE
    if is_beaten and not (attempt.is_retry or attempt.has_reserved) and would_be_a_sibling(version, known):
        return ASK if attempt.bound.source == NOBODY else LATE
    if is_sure(version, known, found, attempt):
        return SURE
    if attempt.bound.source == TOO_FEW and _clears(attempt.bound, version, known):
        reached("bound-from-too-few")
        return CONTESTED if is_beaten else UNSURE   # refusing it again would starve the writers of a hot key
    if attempt.asked == NOBODY:
        return ASK if is_beaten or must_ask(version, known, attempt) else UNSURE
    if not is_beaten:
        return UNSURE
    if may_lose_by_timestamp(version, known, attempt):
        reached("retry-loses-by-timestamp")
        return SURE
    return refusal(attempt)


cdef void rank_once(Version *version, uint64_t stamp, Record seen, bint overwrite) noexcept:
    """Rule 1: rank and floor follow from the sender's *stamp* and the context *seen*, so all copies get the same."""
    version.ranked_once = True
    version.rank = max(stamp, seen.seen_top + 1)
    if overwrite:
        version.floor, version.floor_name = version.rank, write_name(version.id)
    else:
        version.floor, version.floor_name = seen.seen_floor.stamp, seen.seen_floor.name


cdef bint has_rival(Record record, const Version *version, bint heirs) noexcept:
    """Rule 3: whether a version of *record* would drop this write, or would survive this overwrite.

    An heir of the write was made by a client that had read it. It counts only with *heirs*.
    """
    cdef const Version *other
    cdef Rank rank
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        other = &record.dots[i]
        if rank_of(other) < version.rank:
            continue
        rank = named_rank(version)
        if is_above(named_floor(other), rank) or (is_overwrite(version) and is_above(named_rank(other), rank)):
            if heirs or not is_heir(other, rank.name):
                return True
    return False


cdef bint would_be_a_sibling(const Version *version, Record known) noexcept:
    """Whether an overwrite ranks between the floor and a later put or update, so that both would stay.

    That loses nothing. But a program that only overwrites and updates has no resolver, so it is worth a refusal.
    """
    if not is_overwrite(version):
        return False
    return is_above(top_of(known), named_rank(version)) and is_above(named_rank(version), floor_of(known))


cdef inline Verdict refusal(const Attempt *attempt) noexcept:
    """Rule 4: only a first attempt may take a new stamp, since no copy with the old one can exist."""
    return UNCERTAIN if attempt.is_retry else LATE


cdef inline bint is_sure(const Version *version, Record known, Record found, const Attempt *attempt) noexcept:
    """Rule 5: whether the write cannot lose to a write that was acknowledged before it began.

    That holds if it outranks all such writes, or if the overwrite that beats it does.
    """
    if attempt.asked == QUORUM and not has_rival(found, version, heirs=False):
        return True
    return attempt.bound.source == QUORUM and _clears(attempt.bound, version, known)


cdef bint _clears(Bound bound, const Version *version, Record known) noexcept:
    return is_above(named_rank(version), bound.top) or is_above(floor_of(known), bound.top)


cdef bint is_contested(const Version *version, Record sent, Record reported) noexcept:
    """Rule 6: whether a replica has *reported* a rival, and a write that the coordinator did not know of.

    That write may have been acknowledged before this one began. The coordinator's own later writes cannot have been.
    """
    cdef Py_ssize_t i
    for i in range(reported.entry_count):
        if reported.entries[i].actor != version.actor:
            if not sent.covers(reported.entries[i].actor, reported.entries[i].counter):
                reached("replica-reports-unknown-write")
                return has_rival(reported, version, heirs=True)
    return False


cdef inline bint must_ask(const Version *version, Record known, const Attempt *attempt) noexcept:
    """Rule 7: where overwrites are involved, only the key's home may assume that it knows all rivals."""
    return not attempt.at_home and (version.floor != 0 or floor_of(known).stamp != 0)


cdef inline bint may_lose_by_timestamp(const Version *version, Record known, const Attempt *attempt) noexcept:
    """Rule 8: a beaten retry of an overwrite is acknowledged, unless the winner's timestamp is plainly wrong."""
    return attempt.is_retry and is_overwrite(version) and top_of(known).stamp <= attempt.far_future
