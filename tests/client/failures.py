"""What a bulk call has failed for."""

from dynafast import BulkError


def failures_of(call, *arguments, **options):
    """Make a bulk call, and return `BulkError.failed`, or an empty dict. A call that yields is run to its end."""
    try:
        list(call(*arguments, **options))
    except BulkError as error:
        return error.failed
    return {}
