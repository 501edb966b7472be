"""The explorer: a few calls on one key, while an adversary decides which message arrives next.

`adversary` draws a `schedule`, and a `trial` takes its steps with real `clients` on a `cluster` of real nodes. The
`oracle` then judges the clients' `history`, and `laws` checks merge on the records that arose. `search` does this for
many seeds, and `shrink` reduces a failure to the steps that it needs.
"""
