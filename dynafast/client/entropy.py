"""The random source that both clients give their core.

May not: keep a state. A forked process would draw the same write ids as its parent.
"""

import os
from random import SystemRandom


class Entropy(SystemRandom):
    """`SystemRandom`, but bytes come without a call in Python: each put draws its write id."""

    randbytes = staticmethod(os.urandom)  # type: ignore[assignment]
