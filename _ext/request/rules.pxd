"""See ``_ext/request/rules.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Rank, Record, Version


cdef enum Source:                   # of a `Bound`
    NOBODY                          # there is no bound
    TOO_FEW                         # fewer of the key's own replicas than a quorum have responded
    QUORUM


cdef struct Bound:                  # the top rank that replicas have reported since a write began
    Rank top
    Source source


cdef struct Attempt:                # what a coordinator knows about one attempt of a write, besides records
    bint is_retry
    bint at_home                    # this node has been the key's home for a while
    Source asked                    # who has responded to the inquiry of this attempt
    Bound bound                     # the first one, which may be from an earlier attempt
    bint has_reserved               # updates were held back for this overwrite when it was last refused
    uint64_t least_stamp            # a first attempt with a lower stamp must take a new one
    uint64_t far_future             # a higher stamp comes from a wrong clock


cdef enum Verdict:
    ASK                             # store nothing yet, and read a quorum
    LATE                            # store nothing, and have the sender take a new stamp
    UNCERTAIN                       # store nothing: an earlier attempt may have been visible, or not
    SURE                            # store it, and acknowledge it even if it is beaten
    UNSURE                          # store it, and let the responses of the replicas decide
    CONTESTED                       # store it, although a write that was acknowledged earlier may have beaten it


cdef void rank_once(Version *version, uint64_t stamp, Record seen, bint overwrite) noexcept
cdef Verdict judge(const Version *version, Record known, Record found, const Attempt *attempt) noexcept
cdef bint would_be_a_sibling(const Version *version, Record known) noexcept
cdef bint is_contested(const Version *version, Record sent, Record reported) noexcept
