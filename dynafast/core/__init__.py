"""The deterministic core: state machines that read no clock, socket, file or random source.

`node` passes each event to the part that handles it, and `components` lists those parts. Each package may import only
from the ones above it in this list:

* `cluster`: what a node knows of members and seats.
* `background`: runs the components, and throttles their work.
* `settings`: the settings of the cluster, such as revocations.
* `membership`: gossip, joins and departures.
* `health`: failure detection, warnings and clocks.
* `connections`: links between nodes, and access control.
* `gc`: expiry and garbage collection.
* `repair`: hinted handoff, anti-entropy, and the repair of corruption.
* `requests`: scans and ranges. Gets and puts are compiled, in `dynafast._ext.request`.
* `feed`: the change feed.
* `transfer`: moves partitions between nodes.
* `copies`: what backups, restores and standbys need of a node.
* `admin`: the requests of operators.
* `limits`: the limits on prefixes.
* `redis`: Redis commands.
"""
