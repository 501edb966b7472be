__all__ = ["READ_REPAIR"]

READ_REPAIR: bool
