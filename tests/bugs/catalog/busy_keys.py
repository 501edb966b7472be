"""Bugs in the rules that give a busy atomic key one leader. They are in compiled code."""

from dynafast.sim.bugs.patches import Bug, expecting

UNCERTAIN = expecting("each increment succeeds")

BUGS = {
    "batch-drops-unlogged": Bug("busy-key-in-three-regions", UNCERTAIN),
    "busy-key-without-home": Bug("busy-key-in-three-regions", (*UNCERTAIN, *expecting("one leader"))),
    "listed-commands-unresolved": Bug("busy-key-in-two-phases", UNCERTAIN),
    "near-leaders-race": Bug("quiet-key-with-colliding-changes", expecting("one leader")),
    "pause-outlasts-rival": Bug("contest-in-two-phases", expecting("waits for a timer")),
    "follow-for-five-seconds": Bug("contended-key-calms-down", expecting("one leader")),
    "forget-refusal-after-own-copy": Bug("home-stalls-with-a-relayed-change", expecting("stays")),
    "outcome-log-unread": Bug("retry-on-a-busy-key", expecting("gets its sum")),
    "outcome-log-ignores-gaps": Bug("retry-that-another-leader-has-applied", expecting("applied once")),
}
