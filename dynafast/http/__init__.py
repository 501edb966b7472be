"""What ``dynafast web`` and ``dynafast dynamodb`` share: the HTTP server, clients by token, and origin checks."""
