"""Build of the compiled modules: every ``_ext/ROOM/NAME.pyx`` becomes ``dynafast._ext.ROOM.NAME``.

``dynafast/_ext`` is a link to ``_ext``: the compiler finds a module's header beside its source only if it is given the
source by the path through the package. The load generator's codecs for other stores, ``bench/_ext``, are built only in
a checkout on Linux, and are in no wheel.

Switches, read from the environment at build time:

* ``DYNAFAST_DEBUG=1``: all checks on, even where the release build opts out, and no optimisation.
* ``DYNAFAST_SANITIZE=1``: debug, for the address and undefined-behaviour sanitizers, and without freelists.
* ``DYNAFAST_ANNOTATE=1``: writes ``_ext/NAME.html``, which shows where C calls into Python.
* ``DYNAFAST_BENCH=0``: leaves ``bench/_ext`` out, as ``make demo`` and ``make test`` do.
* ``DYNAFAST_PREBUILT=1``: leaves the compiled modules out: ``make build`` compiles them meanwhile, with ``build_ext``.

Checks are switched off here alone: a header or a decorator in a ``.pyx`` would override the debug build.
"""

import gc
import itertools
import os
import runpy
import sys
from pathlib import Path

runpy.run_path("dynafast/_python.py", run_name="__main__")  # an unsupported Python may have no Cython

from Cython.Build import cythonize  # noqa: E402
from setuptools import Extension, setup  # noqa: E402
from setuptools.command.build_ext import build_ext  # noqa: E402

SANITIZE = os.environ.get("DYNAFAST_SANITIZE") == "1"
DEBUG = SANITIZE or os.environ.get("DYNAFAST_DEBUG") == "1"
JOBS = os.cpu_count() or 1
IN_PLACE = bool({"--inplace", "editable_wheel"} & set(sys.argv))  # a checkout, not a wheel to be taken elsewhere
PREBUILT = os.environ.get("DYNAFAST_PREBUILT") == "1"
BENCH = IN_PLACE and not DEBUG and sys.platform == "linux" and os.environ.get("DYNAFAST_BENCH") != "0"
SANITIZERS = ["-fsanitize=address,undefined"] if SANITIZE else []

# Modules by optimisation level, from the profile of `python -m bench instructions`. All others get -O1, which compiles
# in little more than half the time of -O2; -Og saves another third.
LEVELS = {
    "-O3": {"cache", "connection", "quorum", "record", "responder", "xxh3"},  # most of a request's instructions
    "-O2": {"checksum", "codec", "commands", "merkle", "placement", "resp", "values"}  # loops over bytes
    | {"homes", "put", "replication", "routing"}  # the coordinator's side of a write
    | {"counting", "get", "records", "table"}  # and of a read
    | {"coordinator", "reactor", "view"},  # every request passes through these
    "-Og": {"bugs", "gc", "hints", "limiter", "pacer", "probe", "retry", "syncer"},  # cold
}
# These use inotify, per-thread timers and epoll. Elsewhere RocksDB and trio do their work, and compaction is not paced.
# `dynafast bench` does not run there.
LINUX_ONLY = ("storage/syncer.pyx", "storage/pacer.pyx", "wire/reactor.pyx", "load/*.pyx")
LINUX_FLAGS = [
    "-fno-plt",  # saves a jump in each call into Python or libc
    '-DCYTHON_SMALL_CODE=__attribute__((cold, optimize("O0")))',  # a module's initialisation is long, and runs once
]

DIRECTIVES = {
    "language_level": 3,
    "boundscheck": True,
    "initializedcheck": True,
    "nonecheck": True,
    "allow_none_for_extension_args": False,  # Python may pass None for a typed parameter only if that says so
    "wraparound": False,
    "overflowcheck": False,
    "cdivision": True,
    # Function objects and pickling add a third to the C code of a small module. Signatures stay readable.
    "binding": False,
    "auto_pickle": False,
    "embedsignature": True,
    "embedsignature.format": "clinic",
    "emit_code_comments": DEBUG,
    "freethreading_compatible": False,
}
# These do not test for None before each use of an attribute. They still check indexes, and arguments from Python.
# Add a module only if `python -m bench instructions` shows a need, and if the node itself makes all of its objects.
WITHOUT_NONECHECK = {
    "clock",
    "data.cache",
    "data.record",
    "request.get",
    "request.messages",
    "request.quorum",
    "request.replication",
    "request.responder",
    "request.routing",
    "request.table",
    "request.view",
}


def skipped_checks(extension: Extension) -> tuple[str, ...]:
    """Return the directives that are off for a module."""
    if DEBUG:
        return ()
    return ("nonecheck",) if extension.name.removeprefix("dynafast._ext.") in WITHOUT_NONECHECK else ()


def compile_args(source: Path) -> list[str]:
    """Return the C compiler's flags for a module."""
    if SANITIZE:
        # Optimising the instrumented code takes several times as long. An object on a freelist is never freed, so its
        # use would go unnoticed. Without NDEBUG, macros such as PyBytes_AS_STRING assert the type of their argument.
        return ["-O0", "-g1", "-DCYTHON_USE_FREELISTS=0", "-UNDEBUG", *SANITIZERS]
    if DEBUG:
        return ["-O0", "-g"]
    level = next((level for level, names in LEVELS.items() if source.stem in names), "-O1")
    if source.parts[0] == "bench" or source.parent.name == "load":  # the load generator must not limit a benchmark
        level = "-O2"
    return [level, "-g0", "-fvisibility=hidden", *(LINUX_FLAGS if sys.platform == "linux" else [])]


class ParallelBuild(build_ext):
    """Compiles several modules at once: the set-up time of a checkout is mostly this."""

    def finalize_options(self) -> None:
        """Use every core unless the caller chose."""
        super().finalize_options()
        if self.parallel is None:
            self.parallel = JOBS
        self._finished = itertools.count(1)

    def build_extension(self, ext: Extension) -> None:
        """Compile a module unless it is up to date, and report progress even with ``--quiet``."""
        target = Path(self.get_ext_fullpath(ext.name))
        before = target.stat().st_mtime_ns if target.exists() else None
        super().build_extension(ext)
        number = next(self._finished)
        if target.stat().st_mtime_ns != before:
            sys.stdout.write(f"[{number:2}/{len(self.extensions)}] Compiled {ext.name}\n")


# The largest first: it takes longest, and the others fit beside it.
sources = sorted(Path("dynafast/_ext").rglob("*.pyx"), key=lambda path: (-path.stat().st_size, path))
if BENCH:
    sources += sorted(Path("bench/_ext").glob("*.pyx"))
extensions = [
    Extension(
        ".".join(path.with_suffix("").parts),
        [path.as_posix()],
        extra_compile_args=compile_args(path),
        extra_link_args=SANITIZERS,
        libraries=["rt"] if path.stem == "pacer" else [],  # glibc before 2.34 has its timers there
    )
    for path in sources
    if not PREBUILT and (sys.platform == "linux" or not any(map(path.match, LINUX_ONLY)))
]

gc.set_threshold(200_000, 100)  # Cython spends a quarter of its time collecting syntax trees that it still needs

if __name__ == "__main__":  # Cython's worker processes import this file on macOS, and from Python 3.14 on
    sys.stdout.reconfigure(line_buffering=True)  # progress must also reach a pipe or a log file at once

    for source in sources:  # Cython does not notice changed directives
        generated = source.with_suffix(".c")
        if not PREBUILT and generated.exists() and generated.stat().st_mtime < Path(__file__).stat().st_mtime:
            generated.unlink()

    # Cython follows cimports and includes, so a changed header rebuilds exactly the modules that depend on it.
    modules = []
    for skipped in sorted(set(map(skipped_checks, extensions))):
        modules += cythonize(
            [extension for extension in extensions if skipped_checks(extension) == skipped],
            include_path=["."],
            nthreads=JOBS,
            annotate=os.environ.get("DYNAFAST_ANNOTATE") == "1",
            compiler_directives=DIRECTIVES | dict.fromkeys(skipped, False),
        )
    order = [extension.name for extension in extensions]
    modules.sort(key=lambda module: order.index(module.name))
    setup(ext_modules=modules, cmdclass={"build_ext": ParallelBuild})
