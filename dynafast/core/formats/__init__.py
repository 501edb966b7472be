"""Data formats (docs/operations/upgrade.md).

* `stages`: which format a node stores, and how far it has switched.
* `switch`: takes all members through those stages, for ``dynafast upgrade``.
"""
