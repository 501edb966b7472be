"""The items of one key as a sorted map: `blocking` has the documentation, `aio` the same methods for `AsyncClient`.

Both only choose how a call is run. What the calls do is in `dynafast.client.calls.items`.
"""
