"""Prints what the commands that move data have done with keys and tables."""

from collections import Counter
from collections.abc import Iterable, Sequence

import click

from dynafast import DynafastError
from dynafast.cli.output import JSON, count_text, print_json, print_text, table_lines, warn
from dynafast.cli.passwords import without_passwords
from dynafast.copies.results import ImportReport, PrefixChanges, TableOutcome
from dynafast.text.wording import key_text

_KEY_REMARKS = {
    "skipped": "skipped: they lack the prefix, or are excluded",
    "kept": "kept: the cluster has other values",
    "expired": "expired",
    "deleted": "not brought back: they were deleted",
    "failed": "failed",
}
_ITEM_REMARKS = {
    "added": "of them added",
    "changed": "of them changed",
    **_KEY_REMARKS,
    "kept": "kept: the table has other values",
    "removed": "others deleted",
}


def print_result(fields: dict[str, object], text: str, *, as_json: bool) -> None:
    """Print a result for programs or for people."""
    print_json(fields) if as_json else click.echo(without_passwords(text))


def table_text(table: TableOutcome, *, dry_run: bool) -> str:
    """Return the line that says what became of a table."""
    change = table.change and _verb(table.change, dry_run=dry_run)
    if table.change == "deleted":
        return f"table {table.name}: {change}"
    parts = [change, f"{count_text(table.counts['written'], 'item')} {_verb('written', dry_run=dry_run)}"]
    parts += _remarks(table.counts, _ITEM_REMARKS)
    return f"table {table.name}: {', '.join(filter(None, parts))}"


def table_fields(tables: Iterable[TableOutcome], *, dry_run: bool) -> dict[str, object]:
    """Return the field ``tables`` of ``--json``."""
    fields: dict[str, object] = {}
    for table in tables:
        found: dict[str, object] = {**_counts(table.counts), "error": table.failure and str(table.failure)}
        if dry_run:
            found |= {outcome: table.counts[outcome] for outcome in ("added", "changed", "removed")}
            found["table"] = table.change
        fields[table.name] = found
    return fields


def changes_lines(changes: Sequence[PrefixChanges]) -> list[str]:
    """Return the lines that say which keys a dry run would change."""
    if not changes:
        return ["no key outside of tables would change"]
    rows = [["(others)" if prefix is None else key_text(prefix), *counts] for prefix, *counts in changes]
    return list(table_lines(["prefix", "add", "change", "delete"], rows, whole=True))


def changes_fields(changes: Iterable[PrefixChanges]) -> dict[str, object]:
    """Return the fields of ``--json`` that only a dry run has."""
    rows = [one._asdict() | {"prefix": None if one.prefix is None else key_text(one.prefix)} for one in changes]
    return {"dry_run": True, "changes": rows}


def raise_first(failures: Iterable[DynafastError | None]) -> None:
    """After the result is printed: raise the first failure, and warn of the others."""
    if errors := [failure for failure in failures if failure is not None]:
        for error in errors[1:]:
            warn(str(error))
        click.get_current_context().meta[JSON] = False  # there is one object, and it has the error
        raise errors[0]


def print_import(report: ImportReport, *, as_json: bool, only_tables: bool) -> None:
    """Print the outcome of an import. Raises its first error."""
    total = sum((table.counts for table in report.tables), report.counts)
    failures = [report.failure, *(table.failure for table in report.tables)]
    skipped = report.counts["skipped"]
    if as_json:
        fields: dict[str, object] = {**_counts(total)}
        if skipped:
            fields["skipped"] = skipped
        if report.is_dry_run:
            fields |= changes_fields(report.changes)
        if report.tables:
            fields["tables"] = table_fields(report.tables, dry_run=report.is_dry_run)
        print_json({**fields, "error": next((str(one) for one in failures if one is not None), None)})
    else:
        lines = [table_text(table, dry_run=report.is_dry_run) for table in report.tables]
        keys = _keys_text(total, _verb("written", dry_run=report.is_dry_run))
        for line in lines if only_tables and lines else [keys, *lines]:
            print_text(line)
        if report.is_dry_run and report.counts:
            click.echo("\n".join(changes_lines(report.changes)))
    raise_first(failures)


def _verb(participle: str, *, dry_run: bool) -> str:
    return f"would be {participle}" if dry_run else participle


def _counts(counts: Counter[str]) -> dict[str, int]:
    left = counts["expired"] + counts["kept"]
    deleted = counts["deleted"] + counts["gone"]
    return {"written": counts["written"], "left": left, "deleted": deleted, "failed": counts["failed"]}


def _keys_text(total: Counter[str], verb: str) -> str:
    counts = total + Counter(deleted=total["gone"])
    return ", ".join([f"{count_text(total['written'], 'key')} {verb}", *_remarks(counts, _KEY_REMARKS)])


def _remarks(counts: Counter[str], remarks: dict[str, str]) -> list[str]:
    return [f"{counts[outcome]:,} {remark}" for outcome, remark in remarks.items() if counts[outcome]]
