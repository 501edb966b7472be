"""The Redis front end: what each command means. ``_ext/wire/resp.pyx`` parses and pipelines them.

`table` is the command table. Each family of commands adds its rows next to its handlers: `strings`, `keys`, `hashes`,
`sets`, `zsets` and `lists` work on the value of one key; the most frequent handlers, and what runs them all, are in
``_ext/data/values.pyx``. `keyspace`, `transactions`, `scripting` and `server` run at the node that the client is
connected to, where `service` validates and dispatches what the connection does not run directly.
`reply_budget` bounds what a command gathers, and `subscribers` what clients subscribe to. `listing` scans the
cluster, and `flushes` empties databases.
"""
