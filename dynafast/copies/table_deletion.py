"""Deletes DynamoDB tables as DeleteTable does, without a gateway. It needs the extra ``dynamodb``.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.copies.jobs import Job
from dynafast.copies.operations import new_context, perform
from dynafast.copies.tables import live_definition
from dynafast.dynamodb.errors import ApiError, ResourceNotFound
from dynafast.dynamodb.requests.tables import delete_table
from dynafast.errors import RefusedError


def check_unprotected(names: list[str]) -> Job[None]:
    """Raise RefusedError if one of the tables has deletion protection."""
    for name in names:
        definition = yield from live_definition(name)
        if definition is not None and definition["description"]["DeletionProtectionEnabled"]:
            raise RefusedError(
                f"nothing was deleted, since the prefix selects the DynamoDB table {name!r}:"
                " use a longer prefix, or switch off the table's deletion protection",
                code="conflict",
            )


def delete_tables(names: list[str]) -> Job[None]:
    """Delete the tables. A gateway's janitor frees their space. Raises RefusedError."""
    context = yield from new_context()
    for name in names:
        try:
            yield from perform(delete_table(context, {"TableName": name}))
        except ResourceNotFound:
            continue
        except ApiError as error:
            raise RefusedError(f"the table {name!r} cannot be deleted: {error}", code="conflict") from error
