from typing import final

__all__ = ["Choice"]

@final
class Choice: ...
