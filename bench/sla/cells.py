"""The saved cells of the SLA matrix, as a table, as missed targets and as a picture."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.output import table
from bench.sla.load import LIMIT_MS

PLOT = "sla-matrix.svg"
PLOT_TITLE = "The longest call beside one faulty machine"
MET, OTHER_TARGET, MISSED = "#d5ecd0", "#fbe7a8", "#f2a9a0"
COLUMNS = {
    "none": "no fault",
    "cut_from_peers": "cut off from peers",
    "cut_from_clients": "cut off from clients",
    "cut_from_both": "cut off from both",
    "slow_disk": "slow disk",
}

Found = Mapping[str, Any]  # the result of `bench.sla.matrix.measure`
Cell = Mapping[str, Any]


def _row_of(cell: Cell) -> str:
    return f"{cell['interface']} {cell['call']}"


def _column_of(cell: Cell) -> str:
    return str(COLUMNS.get(cell["fault"], cell["fault"]))


def _shown(cell: Cell | None) -> str:
    if cell is None:
        return "-"
    return f"{cell['ms']:,.0f}" + (f", {cell['failed']} failed" if cell["failed"] else "")


def _grid(found: Found) -> tuple[list[str], dict[str, list[Cell | None]]]:
    """Return the titles of the columns, and the cells of each row. None stands for one that is not measured."""
    cells = {(_row_of(cell), _column_of(cell)): cell for cell in found["cells"]}
    columns = list(dict.fromkeys(column for _, column in cells))
    return columns, {row: [cells.get((row, column)) for column in columns] for row, _ in cells}


def as_table(found: Found) -> str:
    """Return the matrix as Markdown."""
    columns, rows = _grid(found)
    return table(["longest call, ms", *columns], [[row, *map(_shown, cells)] for row, cells in rows.items()])


def summary(found: Found) -> str:
    """Say how many pairs of a call and a fault stay within the SLA."""
    pairs = [cell for cell in found["cells"] if cell["fault"] != "none"]
    within = sum(not cell["missed"] and cell["ms"] <= LIMIT_MS for cell in pairs)
    return (
        f"In {within} of {len(pairs)} pairs of a call and a fault of one of {found['nodes']} machines, "
        f"no call failed or took more than {LIMIT_MS:.0f} ms."
    )


def legend(found: Found) -> str:
    """Say how the matrix was measured."""
    return (
        f"Each fault struck {found['repetitions']} times for {found['fault_s']:g} s. "
        f"The slow disk took {1000 * found['sync_s']:.0f} ms longer for each fsync. "
        f"There were {sum(cell['calls'] for cell in found['cells']):,} calls."
    )


def missed_targets(found: Found) -> Iterator[str]:
    """Yield a line for each cell that has missed its target."""
    for cell in found["cells"]:
        name = f"`{_row_of(cell)}`, {_column_of(cell)}"
        if cell["failed"]:
            yield f"{name}: {cell['failed']} of {cell['calls']} calls failed with {cell['error'].partition(':')[0]}"
        elif cell["missed"]:
            yield f"{name}: {cell['ms']:,.0f} ms; the target is at most {cell['target_ms']:,} ms"


def _color(cell: Cell | None) -> str:
    if cell is None:
        return "white"
    if cell["missed"]:
        return MISSED
    return MET if cell["ms"] <= LIMIT_MS else OTHER_TARGET


def draw(directory: Path, found: Found) -> None:
    """Draw the matrix, and name the cells that have missed below it."""
    from bench import plot  # matplotlib is slow to import

    columns, rows = _grid(found)
    notes = [f"Green: at most {LIMIT_MS:.0f} ms. Yellow: within a longer target of its own. Red: missed."]
    notes += [f"Missed: {line.replace('`', '')}" for line in missed_targets(found)] or ["No cell has missed."]
    plot.grid(
        directory / PLOT,
        [column.replace(" from", "\nfrom") for column in columns],
        {row: [(_shown(cell), _color(cell)) for cell in cells] for row, cells in rows.items()},
        title=f"{PLOT_TITLE} of {found['nodes']}, in ms",
        notes=notes,
    )
