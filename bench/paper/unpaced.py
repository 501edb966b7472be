"""The command ``dynafast`` without admission control: background work is never throttled.

`bench.paper.background` runs nodes with this program, to show what admission control is good for. No setting does this,
since nobody should run a node so.
"""

import sys

from dynafast.cli.main import main
from dynafast.core.background import admission, controller

# Constant of `admission` -> what replaces it: all of the event loop's time, in slices as long as the work.
INSTEAD = {"GUARANTEED": 1.0, "SLICE_NS": 10**9, "SPLIT": 1}

if __name__ == "__main__":
    for name, value in INSTEAD.items():
        setattr(admission, name, value)
    controller.SHARE_MIN = controller.TRICKLE = 1.0
    sys.exit(main())
