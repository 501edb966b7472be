"""The settings of the cluster: one small map that every node stores, and that needs no quorum to be read.

* `sections`: the map, its rule for merging, and its form on disk.
* `sharing`: `ClusterSettings` spreads it, and changes it for operators and for other components.
* `revocations`: the section of revoked tokens and certificates.
"""
