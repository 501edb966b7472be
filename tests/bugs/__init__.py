"""The injected bugs. Those of compiled code exist only in a copy. See "Inject a bug" in docs/internals/extending.md.

- ``catalog`` lists all bugs, with their patches of Python code. The simulator imports it as `dynafast.sim.bugs`.
- The TOML files have the patches of compiled code, and `patches` finds their anchors and applies them.
- `__main__` builds the copy, and runs Python with it. It adds the files in ``added`` to the copy's ``_ext``.
- `reach` checks that the simulator's runs in CI get to the place of each bug.
"""
