from typing import final

from dynafast._ext.client.messages import Request

__all__ = ["Degradation"]

@final
class Degradation:
    def __init__(self, request: Request) -> None: ...
