"""What a node knows of its own health and that of its peers. Heartbeats carry most of it.

* `failure_detector`: sends the heartbeats, and suspects peers. `peer_watch` learns how long each one takes.
* `silence`: lets requests go around a frozen peer sooner.
* `reach`: tells clients whether this node hears its peers.
* `monitor`: decides which nodes are slow, and when this one steps down. `outliers` compares the peers for it.
* `timekeeper`: keeps this node's time in step with the cluster.
* `doubt`, `hint_reports`, `disk_space`: what heartbeats tell about hints and disks.
* `region_lag`: how stale each region is. `arrivals` collects the evidence for it, and `takeovers` limits that.
* `alarms`: the warnings of ``status``. `certificate`, `refusals` and `log_losses` report one problem each.
* `readiness`, `availability`: whether this node is ready, and how many partitions have a quorum.
"""
