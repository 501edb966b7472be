"""The code probes: for each call of `reached` in the product, what has happened when a run gets there."""

PROBES = {
    # Last write wins
    "put-is-late": "A first attempt ranks too low, and its sender gets a new stamp.",
    "beaten-retry-is-uncertain": "A retry ranks too low, and must keep its stamp.",
    "retry-loses-by-timestamp": "A beaten retry of an overwrite is acknowledged.",
    "overwrite-reserves-key": "Updates are held back until a refused overwrite has returned.",
    "bound-from-too-few": "A write clears a bound that less than a quorum has reported.",
    "replica-reports-unknown-write": "A replica has a write that went through another coordinator.",
    "stamp-is-stale": "A stamp is so old that a swept floor may lie above it.",
    "stamp-lags-system-clock": "A stamp lags behind the system clock of a node whose time is not verified.",
    # The outcome of an atomic change
    "retry-finds-outcome": "A state lists the change that is sent again.",
    "retry-finds-refusal": "It lists that change as refused.",
    "no-listed-for-caller": "A retry changes nothing, and is listed all the same.",
    "no-listed-for-own-copy": "A change that its node has proposed before changes nothing, and is listed.",
    "commands-without-effect-listed": "Redis commands with another copy change nothing, and are listed.",
    "change-is-late": "A first attempt is older than the state's list.",
    "retry-is-uncertain": "A retry is older than the state's list.",
    "refusal-is-uncertain": "The condition of such a retry fails.",
    "change-is-given-up": "A copy comes after the time at which its sender may have reported an unknown outcome.",
    "read-settles": "A read is listed, so that a change which was given up cannot follow it.",
    "change-is-a-read": "A change does nothing to the state that a majority has, and writes nothing.",
    "change-has-effect-after-all": "A change does nothing at its own node, but would change the state of a majority.",
    "read-needs-no-request": "A node with all seats serves a read from its cache.",
    "expiry-needs-verified-clock": "A leader with an unverified clock refuses to expire a value.",
    "promise-outdated-by-gc": "A GC epoch begins between PREPARE and ACCEPT.",
    "leader-follows-epoch": "A leader adopts the GC epoch that other nodes have.",
    # Atomic changes in one trip
    "change-takes-one-trip": "A leader sends PROPOSE.",
    "one-trip-is-refused": "Both other seats refuse a PROPOSE, so its changes were not applied.",
    "own-promise-is-late": "A leader's disk is slow to sync its promise, so it turns to two phases.",
    # Busy atomic keys
    "key-is-busy": "A leader begins to log the outcomes of a key.",
    "batch-is-limited": "A proposal leaves changes waiting, so that the list drops no recent outcome.",
    "outcome-log-has-retry": "The leader finds a retry in that log.",
    "outcome-log-proves-new": "The log shows that an old change was not applied.",
    "outcome-log-has-gap": "Another leader has made more changes than a state lists.",
    "leader-yields": "A node waits for the ACCEPT of a rival.",
    "outbid-proposal-not-sent": "A leader's own node refuses its proposal.",
    "busy-key-gets-one-leader": "A node begins to follow the home of a busy key.",
    "follower-hands-over": "A follower relays the requests that wait at it.",
    "follower-finds-replies": "The home tells a follower which of its attempts at Redis commands was chosen.",
    # Relayed changes
    "relay-leaves-copy-behind": "A relay retries a change of which another node has a copy.",
    "relay-takes-change-back": "A relay leads the agreement itself after all.",
    "relay-takes-new-time": "A relay sends a change again that was refused for its timestamp.",
    "relay-keeps-result": "A success arrives while another copy of the change may still take effect.",
    "relay-starts-afresh": "All copies of a change turn out to have done nothing.",
    "relay-waits": "A relay has no replica left to ask, and waits for a silent one or for a seat.",
    "replies-are-listed": "A relay takes the replies of Redis commands from the key's state.",
    # A primary region
    "push-is-missed": "A replica without a vote does not get a chosen state, so the lag of its region must grow.",
    # Overload
    "request-waits-for-its-turn": "A request waits because the round has no allowance left, or others have had less.",
    "request-is-shed": "A request is refused because it has waited for too long.",
}
