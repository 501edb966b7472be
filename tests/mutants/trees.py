"""Copies of the package with changed files, and the processes that run the simulator in them."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from importlib.util import cache_from_source
from pathlib import Path
from typing import IO, Any

from click import ClickException

from tests.mutants.mutations import SourceFile

HERE = Path(__file__).parent
PARTS = ("dynafast", "_ext", "tests/bugs/catalog")
# Switches that would change how a tree is compiled, or keep Python from caching its bytecode.
UNWANTED_VARIABLES = ("DYNAFAST_PREBUILT", "DYNAFAST_SANITIZE", "DYNAFAST_ANNOTATE", "PYTHONDONTWRITEBYTECODE")


class BrokenTreeError(ClickException):
    """A tree does not compile, or cannot be imported."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a run went. *invariant* is None if it passed. *hits* has the counts of the probes of each file."""

    cpu_s: float
    invariant: str | None = None
    detail: str | None = None
    digest: str | None = None
    hits: dict[str, list[int]] = field(default_factory=dict)


def fingerprint(root: Path) -> str:
    """Return a name that changes with the package's sources and compiled modules."""
    digest = hashlib.sha256()
    for part in PARTS:
        for directory, _, names in sorted(os.walk(root / part)):
            for path in sorted(Path(directory, name) for name in names):
                if path.suffix in (".py", ".pyx", ".pxi", ".pxd", ".so"):
                    digest.update(path.relative_to(root).as_posix().encode() + path.read_bytes())
    return digest.hexdigest()[:12]


def copy_package(root: Path, target: Path) -> None:
    """Copy what it takes to run the package and to compile its modules."""
    for part in PARTS:
        shutil.copytree(root / part, target / part, symlinks=True, ignore=shutil.ignore_patterns("*.c"))
    shutil.copy(root / "setup.py", target)


def module_of(root: Path, path: str) -> str:
    """Return the module that a file belongs to. That of a ``.pxi`` file is the one that includes it."""
    file = root / path
    if file.suffix == ".pxi":
        (file,) = (one for one in file.parent.glob("*.pyx") if f'include "{file.name}"' in one.read_text("utf-8"))
    parts = file.relative_to(root).with_suffix("").parts
    return ".".join(parts if parts[0] == "dynafast" else ("dynafast", *parts))


@contextmanager
def changed_tree(
    original: Path,
    sources: Mapping[str, str],
    cache: Path,
    *,
    parent: Path | None = None,
    progress: IO[str] | None = None,
) -> Iterator[Path]:
    """Yield a temporary copy of a tree in which some files have other *sources*. Raises BrokenTreeError.

    The copy is in the directory *parent*, or else beside the original. The build keeps its modules in *cache*, unless
    ``DYNAFAST_BUILD_CACHE`` names another directory, and reports to the file *progress*.
    """
    with tempfile.TemporaryDirectory(prefix="tree-", dir=parent or original.parent) as directory:
        tree = Path(directory).resolve()
        copy_package(original, tree)
        for path, source in sources.items():
            (tree / path).write_text(source, "utf-8")
            # Python would trust its bytecode if the mutant had the same size, and was written in the same second.
            Path(cache_from_source(tree / path)).unlink(missing_ok=True)
        if compiled := [path for path in sources if not path.endswith(".py")]:
            _compile(tree, compiled, cache, progress)
        yield tree


def _compile(tree: Path, paths: Iterable[str], cache: Path, progress: IO[str] | None) -> None:
    cache = Path(os.environ.get("DYNAFAST_BUILD_CACHE") or cache)
    environment = {**_environment(tree), "DYNAFAST_BUILD_CACHE": str(cache.resolve())}
    command = [sys.executable, "-P", HERE / "build.py", *paths]
    output = progress or subprocess.DEVNULL
    built = subprocess.run(
        command, cwd=tree, env=environment, stdout=output, stderr=subprocess.PIPE, text=True, check=False
    )
    if built.returncode < 0:
        raise ClickException(f"the compiler was ended by signal {-built.returncode}")
    if built.returncode:
        raise BrokenTreeError(f"does not compile:\n{built.stderr}")


def _environment(tree: Path) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if name not in UNWANTED_VARIABLES}
    return {**kept, "PYTHONPATH": str(tree)}


class Worker:
    """A process that has imported a tree with the files at *paths*, and reads the probes of the *probed* ones."""

    def __init__(self, tree: Path, paths: Iterable[str] = (), probed: Iterable[SourceFile] = ()) -> None:
        self._errors = tempfile.TemporaryFile("w+")  # noqa: SIM115 - `close` closes it
        self._process = subprocess.Popen(
            [sys.executable, "-P", HERE / "worker.py"],
            cwd=tree,
            env=_environment(tree.resolve()),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            text=True,
        )
        counters = {file.path: [module_of(tree, file.path), f"{file.counter_name}_read"] for file in probed}
        modules = [module_of(tree, path) for path in [*paths, *counters]]
        try:
            self._ask({"modules": modules, "counters": counters})
        except ClickException as error:
            self.close()
            if self._process.returncode > 0:
                raise BrokenTreeError(f"cannot be imported: {error.message}") from None
            raise

    def run(self, arguments: str, limit_s: int) -> Outcome:
        """Run ``dynafast sim`` with these arguments, for at most *limit_s* of CPU time."""
        return Outcome(**self._ask({"arguments": arguments, "limit_s": limit_s}))

    def close(self) -> None:
        """Let the process end."""
        self._process.communicate()
        self._errors.close()

    def _ask(self, request: dict[str, Any]) -> dict[str, Any]:
        print(json.dumps(request), file=self._process.stdin, flush=True)
        if line := self._process.stdout.readline():
            return json.loads(line)
        status = self._process.wait()
        self._errors.seek(0)
        raise ClickException(f"the simulator's process has ended with status {status}\n{self._errors.read()}")
