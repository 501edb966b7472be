"""The injected bugs of deletes and touches that travel as a page. All are in compiled code."""

from dynafast.sim.bugs.patches import Bug, expecting

BUGS = {
    "page-deletes-unseen": Bug(
        "clear-beside-a-write-that-it-has-not-seen",
        ("no-write-lost", "read-your-writes", "context-true", *expecting("only the unseen write is left")),
    ),
    "page-hides-failure": Bug("clear-at-a-home-with-a-full-disk", ("quorum-met", *expecting("the items are deleted"))),
    "item-forgets-other-copy": Bug(
        "clear-whose-retry-is-refused", ("requests-are-valid: first attempt", *expecting("each outcome is unknown"))
    ),
}
