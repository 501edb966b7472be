"""The error of the load generator."""

from dynafast.errors import DynafastError


class LoadError(DynafastError):
    """A load could not be run, or requests failed, or answers were wrong."""
