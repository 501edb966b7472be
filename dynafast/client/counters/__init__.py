"""Counters that take writes in a split: `Client.counter`. docs/internals/counters.md numbers their rules.

Each client keeps its own running total in an ordinary item, a *lane*, so sending that total twice changes nothing.
Readers add up the lanes, and fold old ones into one item, the *base*.

* `layout`: the names and values of the items. They are a stored format.
* `memory`: what a client remembers between two calls.
* `adding`, `reading`, `folding`: the rules, as calls that both clients and the simulator run.
* `aio`, `blocking`: the public methods.

May not: touch a socket, a clock or a random source; wait.
"""
