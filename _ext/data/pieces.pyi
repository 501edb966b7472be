from typing import final

@final
class LargeLeaf: ...

@final
class Pieces:
    def __init__(self, partitions: int, piece_keys: int) -> None: ...
