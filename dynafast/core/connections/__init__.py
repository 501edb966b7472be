"""Who may connect to a node, and with which rights.

* `links`: which peers to connect to, and what a HELLO must say.
* `access`: the rights of each connection, from its token or certificate.
* `closures`: counts and logs the connections that a limit has closed.
"""
