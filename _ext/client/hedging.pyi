from typing import final

__all__ = ["Hedging"]

@final
class Hedging:
    requests: int
    hedges: int
    budget: float
    outlier: str | None
