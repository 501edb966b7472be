"""Injected bugs in ranges with fallbacks, and in the client's option ``degrade``. All are in compiled code."""

from dynafast.sim.bugs.patches import Bug

BUGS = {
    "range-without-hints": Bug("cart-with-two-replicas-down", ("story: the cart is whole",)),
    "range-prefers-fallback": Bug("cart-with-one-replica-down", ("story: waits for the second replica",)),
    "range-from-fallbacks-alone": Bug("cart-whose-last-replica-cannot-read", ("story: the range fails",)),
    "degrade-at-first-refusal": Bug("degrade-beside-a-majority", ("story: the majority takes the write",)),
    "degrade-as-new-write": Bug("degrade-after-a-lost-response", ("story: the delete stands",)),
}
