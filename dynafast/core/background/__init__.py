"""Runs the components of a node, and keeps their work from slowing requests.

* `runner`: the base classes of components, and the runner that passes events to them.
* `agenda`: the events and deadlines for which tasks need ticks.
* `admission`: runs background work in slices. `controller` sets its share from the latency of requests, and
  `load_meter` measures how busy requests keep the event loop.
* `sizing`: learns how many records fit into a piece.
* `conversation`, `chore`, `computation`: a series of requests to peers; routine work; long work in a thread.
* `responses`: gathers the responses of several nodes.
* `link_progress`: timeouts that tell a narrow link from a dead one.
* `packing`, `meter`: pack records into messages; measure a rate.
"""
