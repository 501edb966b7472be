"""Build of the compiled modules: every ``_ext/PACKAGE/NAME.pyx`` becomes ``dynafast._ext.PACKAGE.NAME``.

``dynafast/_ext`` is a link to ``_ext``: the compiler finds a module's header beside its source only if it is given the
source by the path through the package. The load generator's codecs for other stores, ``bench/_ext``, are built only in
a checkout on Linux, and are in no wheel.

On Linux, ``dynafast/testing/preload`` has plain C libraries, with which test clusters slow the disks of their nodes.

On a Python for which ``pyproject.toml`` requires no rocksdict, the modules that only nodes need are left out.

Switches, read from the environment at build time:

* ``DYNAFAST_DEBUG=1``: all checks on, even where the release build opts out, and no optimisation.
* ``DYNAFAST_SANITIZE=1``: debug, for the address and undefined-behaviour sanitizers, and without freelists.
* ``DYNAFAST_OPTIMIZE=0``: the usual checks, but no optimisation, which compiles much faster.
* ``DYNAFAST_ANNOTATE=1``: writes ``_ext/NAME.html``, which shows where C calls into Python.
* ``DYNAFAST_BENCH=0``: leaves ``bench/_ext`` out, as ``make demo`` and ``make test`` do.
* ``DYNAFAST_PREBUILT=1``: leaves the compiled modules out: ``make build`` compiles them meanwhile, with ``build_ext``.
* ``DYNAFAST_BUILD_CACHE=DIR``: keeps compiled modules there instead of in ``build/modules``, for checkouts to share.
  A module is compiled again only if its sources, its flags or the compilers differ.

Checks are switched off here alone: a header or a decorator in a ``.pyx`` would override the debug build.
"""

import filecmp
import gc
import hashlib
import os
import re
import runpy
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path

PYTHONS = runpy.run_path("dynafast/_python.py", run_name="__main__")  # an unsupported Python may have no Cython

from Cython import __version__ as cython_version  # noqa: E402
from Cython.Build.Dependencies import create_dependency_tree, cythonize  # noqa: E402
from setuptools import Extension, setup  # noqa: E402
from setuptools.command.build_ext import build_ext  # noqa: E402

SANITIZE = os.environ.get("DYNAFAST_SANITIZE") == "1"
DEBUG = SANITIZE or os.environ.get("DYNAFAST_DEBUG") == "1"
OPTIMIZE = os.environ.get("DYNAFAST_OPTIMIZE") != "0"
JOBS = os.cpu_count() or 1
IN_PLACE = bool({"--inplace", "editable_wheel"} & set(sys.argv))  # a checkout, not a wheel to be taken elsewhere
PREBUILT = os.environ.get("DYNAFAST_PREBUILT") == "1"
BENCH = IN_PLACE and not DEBUG and sys.platform == "linux" and os.environ.get("DYNAFAST_BENCH") != "0"
SANITIZERS = ["-fsanitize=address,undefined"] if SANITIZE else []
ANNOTATE = os.environ.get("DYNAFAST_ANNOTATE") == "1"
CACHE = Path(os.environ.get("DYNAFAST_BUILD_CACHE") or "build/modules")
CACHE_MAX_COUNT = 1000  # about 150 MB. The modules that were used longest ago go first
SHARED = (
    "dynafast._ext.shared"  # Cython generates it, with the helper functions that each module would otherwise repeat
)
PRELOAD = "dynafast.testing.preload."
MODULE_WORK = 8000  # an empty module takes as long to compile as so many bytes of source
LOG_EVERY_S = 30

# Modules by optimisation level, from the profile of `python -m bench instructions`. All others get -O1, which compiles
# in little more than half the time of -O2; -Og saves another third.
LEVELS = {
    "-O3": {"cache", "connection", "gate", "quorum", "record", "responder", "xxh3"},  # most of a request's instructions
    "-O2": {"checksum", "codec", "commands", "merkle", "placement", "resp", "shared", "values"}  # loops over bytes
    | {"seat_rows"}  # loops over all seats of a node, for each handover
    | {"dots", "homes", "messages", "put", "relay", "replication", "routing", "write"}  # the coordinator of a write
    | {"journal", "pieces", "replica", "staging", "submit", "trees"}  # the store's side
    | {"atomic", "register"}  # of a Redis command
    | {"counting", "get", "records", "table"}  # and of a read
    | {"page", "range_options", "ranges", "scanning", "slices"}  # and of a range
    | {"clock", "coordinator", "keys", "pools", "reactor", "view"},  # every request passes through these
    "-Og": {"hints", "limiter", "pacer", "probe", "retry", "syncer"},  # cold
}
# These use inotify, per-thread timers and epoll. Elsewhere RocksDB and trio do their work, and compaction is not paced.
# `dynafast bench` does not run there.
LINUX_ONLY = ("storage/syncer.pyx", "storage/pacer.pyx", "wire/reactor.pyx", "load/*.pyx")
# What clients, commands, copies and the gateway import. The modules that these cimport come with them.
WITHOUT_NODES = ("client/*.pyx", "dynamodb/*.pyx", "load/*.pyx", "_ext/keys.pyx", "_ext/states.pyx")
WITHOUT_NODES += ("data/values.pyx", "request/counting.pyx", "wire/connection.pyx")
LINUX_FLAGS = [
    "-fno-plt",  # saves a jump in each call into Python or libc
    '-DCYTHON_SMALL_CODE=__attribute__((cold, optimize("O0")))',  # a module's initialisation is long, and runs once
]

DIRECTIVES = {
    "language_level": 3,
    "boundscheck": True,
    "initializedcheck": True,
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
    "request.dots",
    "request.get",
    "request.messages",
    "request.put",
    "request.quorum",
    "request.replication",
    "request.responder",
    "request.routing",
    "request.table",
    "request.view",
    "wire.gate",
}


def directives_of(extension: Extension) -> dict[str, object]:
    """Return Cython's directives for a module."""
    is_hot = extension.name.removeprefix("dynafast._ext.") in WITHOUT_NONECHECK
    return DIRECTIVES | {"nonecheck": DEBUG or not is_hot}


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
    if not OPTIMIZE:
        level = "-O0"
    flags = [level, "-g0", "-fvisibility=hidden", *(LINUX_FLAGS if sys.platform == "linux" else [])]
    if source.stem == "record":  # gcc would call the CBOR readers, which doubles the instructions of decoding
        flags.append("-DCYTHON_INLINE=inline __attribute__((always_inline))")
    return flags


def inputs_of(extension: Extension) -> list[Path]:
    """Return a module's source, with the headers that it cimports and the files that it includes."""
    if extension.name == SHARED:
        return []
    if extension.name.startswith(PRELOAD):
        return list(map(Path, extension.sources))
    return sorted(map(Path, create_dependency_tree(quiet=True).all_dependencies(extension.sources[0])))


class Progress:
    """One line that tells how long the build will still take. In a log file it is repeated every `LOG_EVERY_S`."""

    def __init__(self, work: dict[str, int]) -> None:
        self._left, self._count, self._total = dict(work), len(work), sum(work.values())
        self._began = self._logged = time.monotonic()
        self._lock = threading.Lock()

    def finish(self, name: str) -> None:
        """Count a module as compiled."""
        with self._lock:
            del self._left[name]
            now, left = time.monotonic(), sum(self._left.values())
            if left:
                left_s = (now - self._began) * left / (self._total - left)
                estimate = f", about {left_s:.0f} s left" if left < 0.9 * self._total else ""
                line = f"Compiled {self._count - len(self._left)} of {self._count} modules{estimate}"
            else:
                line = f"Compiled {self._count} of {self._count} modules in {now - self._began:.0f} s"
            if sys.stdout.isatty():
                sys.stdout.write(f"\r{line}\x1b[K" + ("" if left else "\n"))
            elif not left or now - self._logged >= LOG_EVERY_S:
                self._logged = now
                sys.stdout.write(line + "\n")
            sys.stdout.flush()


class CachedBuild(build_ext):
    """Compiles the modules that `CACHE` lacks, on every core. The set-up time of a checkout is mostly this."""

    def build_extensions(self) -> None:
        """Bring every module up to date."""
        CACHE.mkdir(parents=True, exist_ok=True)
        compiler = subprocess.run([self.compiler.compiler_so[0], "--version"], capture_output=True, check=False)  # noqa: S603
        tools = [compiler.stdout, self.compiler.compiler_so, self.compiler.linker_so, cython_version, sys.version]
        kept = {extension.name: CACHE / self._fingerprint(extension, tools) for extension in self.extensions}
        missing = [extension for extension in self.extensions if ANNOTATE or not kept[extension.name].exists()]
        if missing:
            self._compile_all(missing, kept)
        for name, module in kept.items():
            module.touch()
            target = Path(self.get_ext_fullpath(name))
            if not (target.exists() and filecmp.cmp(module, target, shallow=False)):
                copy_atomically(module, target)
        for unused in sorted(CACHE.glob("*.so"), key=os.path.getmtime)[:-CACHE_MAX_COUNT]:
            unused.unlink(missing_ok=True)

    def _fingerprint(self, extension: Extension, tools: list[object]) -> str:
        """Return a file name that changes with everything that a compiled module is made of."""
        flags = [extension.extra_compile_args, extension.extra_link_args, extension.libraries, directives_of(extension)]
        sources = [(path.name, path.read_bytes()) for path in inputs_of(extension)]
        made_of = repr([self.get_ext_filename(extension.name), tools, flags, sources])
        return f"{extension.name}-{hashlib.sha256(made_of.encode()).hexdigest()[:32]}.so"

    def _compile_all(self, extensions: list[Extension], kept: dict[str, Path]) -> None:
        work = {extension.name: work_of(extension) for extension in extensions}
        progress = Progress(work)
        self.force = True  # the fingerprint has decided, not the times of files

        def translate(extension: Extension) -> None:
            options = {"include_path": ["."], "annotate": ANNOTATE, "shared_utility_qualified_name": SHARED}
            directives = directives_of(extension)
            (translated,) = translators.submit(
                cythonize, [extension], force=True, quiet=True, compiler_directives=directives, **options
            ).result()
            extension.sources = translated.sources

        def compile_one(extension: Extension) -> None:
            if not extension.name.startswith(PRELOAD):
                translate(extension)
            self.build_extension(extension)
            copy_atomically(Path(self.get_ext_fullpath(extension.name)), kept[extension.name])
            progress.finish(extension.name)

        # Cython would spend a quarter of its time collecting syntax trees that it still needs.
        with ProcessPoolExecutor(JOBS, initializer=gc.set_threshold, initargs=(200_000, 100)) as translators:
            translators.submit(int).result()  # starts the fork server before there are threads
            with ThreadPoolExecutor(JOBS) as threads:
                # The largest first: it takes longest, and the others fit beside it.
                list(threads.map(compile_one, sorted(extensions, key=lambda extension: -work[extension.name])))


def work_of(extension: Extension) -> int:
    """Estimate how long a module takes to compile, as a number of bytes of source."""
    return MODULE_WORK + sum(
        path.stat().st_size // (8 if path.suffix == ".pxd" else 1) for path in inputs_of(extension)
    )


def copy_atomically(source: Path, target: Path) -> None:
    """Copy a file so that neither a running process nor another build sees a part of it."""
    target.parent.mkdir(parents=True, exist_ok=True)
    temporary = target.with_suffix(f".{os.getpid()}")
    shutil.copy(source, temporary)
    temporary.replace(target)


def runs_nodes() -> bool:
    """Whether the package requires rocksdict on this Python."""
    if sys.version.startswith(PYTHONS["FOR_NODES"]):
        return True
    limit = re.search(r"\"rocksdict.*; python_version < '3\.(\d+)'", Path("pyproject.toml").read_text(encoding="utf-8"))
    return limit is None or sys.version_info.minor < int(limit[1])


def with_cimported(modules: list[Path]) -> list[Path]:
    """Return modules together with all those that they cimport, directly or not."""
    found = list(modules)
    for module in found:
        for header in create_dependency_tree(quiet=True).all_dependencies(module.as_posix()):
            source = Path(os.path.relpath(header)).with_suffix(".pyx")
            if source.is_relative_to("dynafast") and source.exists() and source not in found:
                found.append(source)
    return sorted(found)


sources = sorted(Path("dynafast/_ext").rglob("*.pyx"))
if not runs_nodes():
    sources = with_cimported([path for path in sources if any(map(path.match, WITHOUT_NODES))])
sources.append(Path(*SHARED.split(".")).with_suffix(".c"))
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
if sys.platform == "linux" and not PREBUILT:
    extensions += [
        Extension(PRELOAD + path.stem, [path.as_posix()], extra_compile_args=["-O1", "-g0"])
        for path in sorted(Path(*PRELOAD.split(".")).glob("*.c"))
    ]

if __name__ == "__main__":  # Cython's worker processes import this file
    setup(ext_modules=extensions, cmdclass={"build_ext": CachedBuild})
