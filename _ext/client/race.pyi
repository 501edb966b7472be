from typing import final

__all__ = ["Race"]

@final
class Race: ...
