"""``dynafast web``: the dashboard, the metrics and the HTTP interface to keys. A process of its own, and a client."""
