"""The injected bugs of writes that replace a value with a TTL unread. They are in compiled code."""

from dynafast.sim.bugs.patches import Bug

BUGS = {
    "replace-shortens-unread": Bug("ttl-shortened", ("story: the index has the earlier time", "index-complete")),
    "replace-without-erasure": Bug("session-renewed-unread", ("digests-true", "story: each replaced value")),
}
