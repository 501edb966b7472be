"""The Redis front end: what each command means. ``_ext/wire/resp.pyx`` parses and pipelines them.

`table` is the command table. Each family of commands adds its rows next to its handlers: `strings`, `keys`, `hashes`,
`sets`, `zsets` and `lists` work on the `value` of one key, and `operations` runs them at the node that coordinates the
key. `keyspace`, `transactions`, `scripting` and `server` run at the node that the client is connected to, where
`service` validates and dispatches every command.
"""
