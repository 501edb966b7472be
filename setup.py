"""Build of the compiled modules: every ``_ext/ROOM/NAME.pyx`` becomes ``dynafast._ext.ROOM.NAME``.

``dynafast/_ext`` is a link to ``_ext``: the compiler finds a module's header beside its source only if it is given the
source by the path through the package. The load generator's modules, ``bench/_ext``, are built in a checkout on Linux
alone: they are in no wheel, since nobody who runs nodes needs them.

Switches, read from the environment at build time:

* ``DYNAFAST_DEBUG=1``: bounds, overflow and None checks on, no optimisation.
* ``DYNAFAST_SANITIZE=1``: debug, and compiled for the address and undefined-behaviour sanitizers.
* ``DYNAFAST_ANNOTATE=1``: writes ``_ext/NAME.html``, which shows where C calls into Python.
* ``DYNAFAST_PREBUILT=1``: leaves the compiled modules out: ``make build`` compiles them meanwhile, with ``build_ext``.

Safety directives live here alone: a header in a ``.pyx`` would override the debug build.
"""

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

compile_args = ["-O0", "-g"] if DEBUG else ["-O2", "-g0"]
link_args: list[str] = []
if SANITIZE:
    compile_args = ["-O1", "-g", "-fno-omit-frame-pointer", "-fsanitize=address,undefined"]
    link_args = ["-fsanitize=address,undefined"]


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


# Every request passes through these. They gain from more inlining, which takes longer to compile.
HOT = {"cache", "connection", "quorum", "record", "responder", "xxh3"}
# These use inotify, per-thread timers and epoll. Elsewhere RocksDB and trio do their work, and compaction is not paced.
LINUX_ONLY = {"flusher", "pacer", "reactor"}

# The largest first: it takes longest, and the others fit beside it.
sources = sorted(Path("dynafast/_ext").rglob("*.pyx"), key=lambda path: (-path.stat().st_size, path))
# The load generator runs without the interpreter's lock, where the debug build's checks cannot raise.
if IN_PLACE and not DEBUG and sys.platform == "linux" and Path("bench").is_dir():
    sources += sorted(Path("bench/_ext").glob("*.pyx"))
extensions = [
    Extension(
        ".".join(path.with_suffix("").parts),
        [path.as_posix()],
        extra_compile_args=[*compile_args, "-O3"] if path.stem in HOT and not DEBUG else compile_args,
        extra_link_args=link_args,
        libraries=["rt"] if path.stem == "pacer" else [],  # glibc before 2.34 has its timers there
    )
    for path in sources
    if not PREBUILT and (sys.platform == "linux" or path.stem not in LINUX_ONLY)
]

if __name__ == "__main__":  # Cython's worker processes import this file on macOS, and from Python 3.14 on
    sys.stdout.reconfigure(line_buffering=True)  # progress must also reach a pipe or a log file at once

    # Cython follows cimports and includes, so a changed header rebuilds exactly the modules that depend on it.
    setup(
        ext_modules=cythonize(
            extensions,
            include_path=["."],
            nthreads=JOBS,
            annotate=os.environ.get("DYNAFAST_ANNOTATE") == "1",
            compiler_directives={
                "language_level": 3,
                "boundscheck": DEBUG,
                "wraparound": False,
                "initializedcheck": DEBUG,
                "nonecheck": DEBUG,
                "overflowcheck": False,
                "cdivision": True,
                "embedsignature": False,
                "freethreading_compatible": False,
            },
        ),
        cmdclass={"build_ext": ParallelBuild},
    )
