"""The injected bugs in the settings of the cluster."""

from dynafast.core.settings.sections import Section
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Bug, during, instead, nothing

BUGS = {
    "settings-without-gossip": Bug(
        "revocation-while-a-node-is-down", ("settings-converge",), instead(ClusterSettings, "hear", nothing)
    ),
    "settings-not-loaded": Bug(
        "revocation-while-a-node-is-down", ("revocation-holds",), instead(Section, "load_all", lambda _store: {})
    ),
    "confirm-settings-before-sync": Bug(
        "revocation-beside-a-slow-disk", ("revocation-holds",), during(ClusterSettings, "_when_durable", WITHOUT_SYNC)
    ),
    "settings-with-equal-stamps": Bug(
        "setting-changed-at-each-node", ("later-setting-wins",), instead(Section, "next_stamp", lambda *_given: 1)
    ),
}
