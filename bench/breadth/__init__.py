"""The CPU time of each operation through each interface, beside what a user would pick instead.

`command` has the groups of operations and the output, `measuring` the method, and `stores` the servers. The operations
are in `redis_port`, `client`, `listing`, `gateway` and `web`.
"""
