"""``python -m tests.bugs ARGUMENT...``: runs Python with these arguments, on a copy that has the compiled bugs.

The copy is temporary. Its patched modules come from the build cache, or are compiled without optimisation. It takes all
other modules from the checkout, which must be built. No bug is on until `dynafast.sim.registry.injected` names it.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

import click

from tests.bugs.patches import HERE, patched_sources, read_patches
from tests.mutants.trees import changed_tree
from tests.sources import ROOT


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, required=True)
def main(arguments: tuple[str, ...]) -> None:
    """Run Python with ARGUMENTS, on a copy of the package that has the bugs of compiled code.

    For example: python -m tests.bugs -m pytest tests/sim/test_margin.py
    """
    sources = patched_sources(ROOT, read_patches())
    for file in (HERE / "added").glob("*.p*"):
        sources[f"_ext/{file.name}"] = file.read_text("utf-8")
    build = ROOT / "build"
    build.mkdir(exist_ok=True)
    with changed_tree(ROOT, sources, build / "modules", parent=build, progress=sys.stderr) as tree:
        # Ctrl-C reaches the child too, which needs the copy until it has ended.
        signal.signal(signal.SIGINT, lambda *_: None)
        status = subprocess.run([sys.executable, *arguments], env=_environment(tree), check=False).returncode
    # As in a shell, the status after a signal is 128 plus its number.
    sys.exit(status if status >= 0 else 128 - status)


def _environment(tree: Path) -> dict[str, str]:
    """Return the variables with which a process and its children import the copy, wherever they start."""
    return {
        **os.environ,
        "PYTHONPATH": os.pathsep.join([str(tree), str(ROOT)]),
        # Otherwise Python and pytest would each put the checkout ahead of the copy.
        "PYTHONSAFEPATH": "1",
        "PYTEST_ADDOPTS": f"--import-mode=append {os.environ.get('PYTEST_ADDOPTS', '')}",
    }


if __name__ == "__main__":
    main(prog_name="python -m tests.bugs")
