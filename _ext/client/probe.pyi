from typing import final

from dynafast._ext.client.core import Core

__all__ = ["STRAGGLER_S", "Probe"]

STRAGGLER_S: float

@final
class Probe:
    def __init__(self, core: Core, owner: object, deadline: float) -> None: ...
