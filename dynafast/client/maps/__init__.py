"""The items of one key as a sorted map. `aio` has the methods, and `blocking` is generated from it.

Both only choose how a call is run. What the calls do is in `dynafast.client.calls.items`.
"""
