"""Prints what the commands that move data have done with keys and tables."""

from collections import Counter
from collections.abc import Iterable

import click

from dynafast import DynafastError
from dynafast.cli.output import JSON, count_text, print_json, print_text, warn
from dynafast.cli.passwords import without_passwords
from dynafast.copies.results import ImportReport, TableOutcome

_REMARKS = {
    "kept": "kept: the table has other values",
    "expired": "expired",
    "deleted": "not brought back: they were deleted",
    "removed": "others deleted",
    "failed": "failed",
}


def print_result(fields: dict[str, object], text: str, *, as_json: bool) -> None:
    """Print a result for programs or for people."""
    print_json(fields) if as_json else click.echo(without_passwords(text))


def table_text(table: TableOutcome, verb: str = "written") -> str:
    """Return the line that says what became of a table."""
    if table.change == "deleted":
        return f"table {table.name}: deleted"
    parts = [table.change, f"{count_text(table.counts['written'], 'item')} {verb}"]
    parts += [f"{table.counts[outcome]:,} {remark}" for outcome, remark in _REMARKS.items() if table.counts[outcome]]
    return f"table {table.name}: {', '.join(filter(None, parts))}"


def table_fields(tables: Iterable[TableOutcome]) -> dict[str, object]:
    """Return the field ``tables`` of ``--json``."""
    return {one.name: {**_counts(one.counts), "error": one.failure and str(one.failure)} for one in tables}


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
            fields["dry_run"] = True
        if report.tables:
            fields["tables"] = table_fields(report.tables)
        print_json({**fields, "error": next((str(one) for one in failures if one is not None), None)})
    else:
        verb = _verb(report)
        lines = [table_text(table, verb) for table in report.tables]
        keys = _keys_text(total, verb)
        for line in lines if only_tables and lines else [keys, *lines]:
            print_text(line)
    raise_first(failures)


def _verb(report: ImportReport) -> str:
    """A dry run does not look up which keys and items the cluster would keep."""
    if not report.is_dry_run:
        return "written"
    return "at most would be written" if report.protected or report.tables else "would be written"


def _counts(counts: Counter[str]) -> dict[str, int]:
    left = counts["left"] + counts["expired"] + counts["kept"]
    deleted = counts["deleted"] + counts["gone"]
    return {"written": counts["written"], "left": left, "deleted": deleted, "failed": counts["failed"]}


def _keys_text(total: Counter[str], verb: str) -> str:
    counts = total + Counter(deleted=total["gone"])
    remarks = _REMARKS | {"kept": "kept: the cluster has other values", "skipped": "skipped: they lack the prefix"}
    parts = [f"{counts[outcome]:,} {remark}" for outcome, remark in remarks.items() if counts[outcome]]
    return ", ".join([f"{count_text(total['written'], 'key')} {verb}", *parts])
