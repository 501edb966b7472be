"""The options with which ``dynafast restore`` and ``import`` choose keys and tables, and rename them."""

import os

import click

from dynafast.copies.scope import Scope
from dynafast.dynamodb import layout

exclude_option = click.option(
    "--exclude",
    "excluded",
    metavar="P",
    multiple=True,
    help="Leave alone the keys and tables that begin with P. It may be repeated.",
)
as_option = click.option(
    "--as",
    "new_name",
    metavar="NEW",
    help="Write beside the live data: NEW takes the place of --prefix in each name, or is the name of the --table.",
)


def check_table_name(_ctx: click.Context | None, _param: click.Parameter | None, value: str | None) -> str | None:
    """Refuse an option's value unless a DynamoDB table can have this name."""
    if value is not None and not layout.is_table_name(value):
        raise click.BadParameter(f"a table's name has 3 to 255 letters, digits, '_', '-' or '.'; got {value!r}")
    return value


def scope_of(prefix: str, excluded: tuple[str, ...], table: str | None, new_name: str | None) -> Scope:
    """Return what ``--prefix``, ``--exclude``, ``--table`` and ``--as`` say. Raises UsageError."""
    if "" in (*excluded, new_name):
        raise click.UsageError("--exclude and --as take no empty prefix")
    if table is not None:
        if prefix or excluded:
            raise click.UsageError("--table cannot be combined with --prefix or --exclude")
        return Scope(table=table, new_name=check_table_name(None, None, new_name))
    renaming = None if new_name is None or new_name == prefix else (os.fsencode(prefix), os.fsencode(new_name))
    return Scope(os.fsencode(prefix), tuple(map(os.fsencode, excluded)), renaming)
