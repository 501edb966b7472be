"""Exports one table in the layout of Amazon's export to S3. It needs the extra ``dynamodb``."""

from functools import partial
from operator import truediv
from pathlib import Path

from dynafast.client.calls import Call
from dynafast.copies.backups.saving import is_unfinished_standby
from dynafast.copies.formats import s3
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.operations import new_context, perform
from dynafast.copies.pipeline import Meter
from dynafast.copies.tables import live_definition
from dynafast.dynamodb.data import keys
from dynafast.dynamodb.errors import ApiError, ResourceNotFound
from dynafast.dynamodb.items import queries
from dynafast.dynamodb.restore import Blueprint, retried
from dynafast.dynamodb.tables import definitions
from dynafast.dynamodb.tables.schema import Table
from dynafast.errors import BadRequestError, ConfigError, ExportFileError


def export_table(root: Path, name: str, meter: Meter) -> Job[tuple[int, int]]:
    """Write a table to a directory. Return the number of items, and the size of their files.

    Like all work on tables, this makes its calls of the target.
    """
    if is_unfinished_standby((yield from of_target(Call.status))):
        raise ExportFileError("the cluster is a standby whose full copy is unfinished: wait, or export from its source")
    if (definition := (yield from live_definition(name))) is None:
        raise BadRequestError(f"there is no table {name!r}")
    if root.exists() and (not root.is_dir() or any(root.iterdir())):
        raise ConfigError(f"{str(root)!r} exists: name a new or empty directory")
    table, ttl, context = Table(definition), definition["ttl"], (yield from new_context())
    described = {
        "Table": definitions.describe(definition),
        "TimeToLiveDescription": {"TimeToLiveStatus": "ENABLED", "AttributeName": ttl} if ttl else {},
        "Tags": Blueprint.defined(definition).request["Tags"],
    }
    writer, start = s3.ExportWriter(root), None
    try:
        while True:
            items, start = yield from perform(
                retried(lambda key: queries.scan(context, table, None, start_key=key), start)
            )
            writer.write([item.json for item in items])
            if start is None:
                return writer.count, writer.finish(described)
            meter.part = partial(truediv, int.from_bytes(table.key.name_of(start)[:4]), keys.HASH_SPACE)
            meter.add(len(items))
            yield from meter.pace(len(items))
    except BaseException as error:
        writer.discard()
        if isinstance(error, ApiError):
            cause = "it was deleted during the export" if isinstance(error, ResourceNotFound) else str(error)
            raise ExportFileError(f"table {name!r} cannot be exported: {cause}") from error
        raise
