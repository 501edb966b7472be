"""The injected bugs with which a node forgets its removal."""

from dynafast.core.cluster import identity
from dynafast.core.cluster.state import ClusterState
from dynafast.core.node import Node
from dynafast.sim.bugs.patches import during, instead, nothing, showing

UNSAVED = instead(identity, "save_removal", nothing)

lost = showing("no-write-lost")
BUGS = {
    "forget-removal": lost("removed-node-starts-alone", UNSAVED),
    "save-removal-only-at-exit": lost("power-cut-after-hearing-of-a-removal", during(ClusterState, "end", UNSAVED)),
    "save-removal-only-once": lost("removal-heard-with-a-full-disk", during(Node, "close", UNSAVED)),
}
