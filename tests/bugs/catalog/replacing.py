"""The injected bugs of writes that replace a record unread. They are in compiled code."""

from dynafast.sim.bugs.patches import Bug

BUGS = {
    "replace-shortens-unread": Bug("ttl-shortened", ("story: the index has the earlier time", "index-complete")),
    "replace-without-erasure": Bug("session-renewed-unread", ("digests-true", "story: each replaced value")),
    "seat-assumes-base": Bug("newer-state-behind-a-digest", ("votes-are-legal", "trees-true", "story: builds on")),
    "seat-assumes-index-item": Bug("atomic-ttl-shortened-unread", ("index-complete",)),
    "seat-assumes-no-ttl": Bug("atomic-session-renewed-unread", ("story: does not grow the index",)),
    "seat-replaces-tombstone-unread": Bug("digests-of-many-atomic-keys", ("digests-true",)),
    "evicted-expiry-counts-as-none": Bug("digests-of-many-atomic-keys", ("digests-true",)),
}
