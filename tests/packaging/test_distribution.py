"""What a user installs: a wheel built from the sdist, in an environment with nothing but what it declares."""

import os
import re
import runpy
import shutil
import subprocess
import sys
import tarfile
import tomllib
import venv
import zipfile
from importlib import metadata
from importlib.util import cache_from_source
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from dynafast.protocol.access import Level
from dynafast.testing import Cluster

ROOT = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.packaging

# Calls one hook of the build backend, as pip does, in the folder to build and without fetching anything.
HOOK = "import sys; from setuptools import build_meta; print(getattr(build_meta, sys.argv[1])(sys.argv[2]))"

IMPORT_ALL = """
import importlib, pkgutil
import dynafast
names = [module.name for module in pkgutil.walk_packages(dynafast.__path__, "dynafast.")]
extras = {"dynafast.celery", "dynafast.scripts.lua", "dynafast.scripts.cjson"}  # need Celery and lupa
extras |= {name for name in names if name.startswith(("dynafast.copies.redis.", "dynafast.cli.redis_"))}  # redis-py
extras |= {"dynafast.scripts.results", "dynafast.scripts.sandbox", "dynafast.cli.gateway"}  # need lupa or orjson
extras |= {name for name in names if name.startswith("dynafast.copies.") and ".table" in name}  # most need orjson
extras |= {"dynafast.copies.backups.bucket", "dynafast.testing.fixtures"}  # need botocore and pytest
extras |= {"dynafast.copies.backups.s3_client"}  # needs botocore
extras |= {f"dynafast.sessions.{name}" for name in ("django", "flask", "starlette")}
web = "access app connections feed guard keys metrics queries responses routes search view"
extras |= {f"dynafast.web.{name}" for name in web.split()}
extras |= {"dynafast.tracing"}  # needs OpenTelemetry
# These need the extra `dynamodb`.
packages = ("dynafast._ext.dynamodb.", "dynafast.dynamodb.", "dynafast.http.", "dynafast.sim.dynamodb")
for name in names:
    if not name.endswith(".__main__") and name not in extras and not name.startswith(packages):
        importlib.import_module(name)
print(dynafast.__file__, *names)
"""


def _call(*command: object, cwd: Path, path: object = os.environ["PATH"]) -> str:
    """Run *command* away from this checkout's packages, with the programs on *path*, and return its stdout."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "DYNAFAST"))}
    # A module comes from this checkout's cache only if the sdist has all of its sources, byte for byte.
    cache = os.environ.get("DYNAFAST_BUILD_CACHE") or ROOT / "build/modules"
    environment |= {"DYNAFAST_BUILD_CACHE": str(cache), "PATH": str(path)}
    done = subprocess.run(
        [str(word) for word in command], cwd=cwd, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def unpacked_sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the sdist and return the folder it unpacks to."""
    folder = tmp_path_factory.mktemp("sdist")
    checkout = folder / "checkout"  # a copy: building must not depend on, or disturb, what lies around here
    # The C files go along, since none of them may end up in the sdist.
    ignored = shutil.ignore_patterns(".*", "build", "dist", "*.egg-info", "*.so", "__pycache__")
    shutil.copytree(ROOT, checkout, ignore=ignored)
    name = _call(sys.executable, "-c", HOOK, "build_sdist", folder, cwd=checkout).split()[-1]
    with tarfile.open(folder / name) as archive:
        archive.extractall(folder, filter="data")
    return folder / name.removesuffix(".tar.gz")


@pytest.fixture(scope="module")
def wheel(unpacked_sdist: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel from the sdist and return its path."""
    folder = tmp_path_factory.mktemp("wheel")
    printed = _call(sys.executable, "-c", HOOK, "build_wheel", folder, cwd=unpacked_sdist)
    return folder / printed.split()[-1]


def _closure(requirement: str, seen: dict[str, metadata.Distribution]) -> None:
    """Add to *seen* the distribution that *requirement* names and, without extras, all that it requires."""
    parsed = Requirement(requirement)
    if parsed.marker is not None and not parsed.marker.evaluate({"extra": ""}):
        return
    found = metadata.distribution(parsed.name)
    if found.name not in seen:
        seen[found.name] = found
        for further in found.requires or ():
            _closure(further, seen)


def _copy_distribution(found: metadata.Distribution, site: Path) -> None:
    """Copy the files that belong to an installed distribution into another environment's *site* folder."""
    for file in found.files or ():
        if ".." not in file.parts and file.suffix != ".pyc":
            source = Path(found.locate_file(file))
            (site / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source, site / file)  # with its time, so that its bytecode stays valid
            if file.suffix == ".py" and (bytecode := Path(cache_from_source(source))).exists():
                (site / file).with_name("__pycache__").mkdir(exist_ok=True)
                shutil.copyfile(bytecode, cache_from_source(site / file))


def test_sdist_holds_what_a_build_and_a_test_run_need(unpacked_sdist: Path) -> None:
    present = {path.relative_to(unpacked_sdist).as_posix() for path in unpacked_sdist.rglob("*") if path.is_file()}
    assert {"LICENSE", "README.md", "CHANGELOG.md", "CONTRIBUTING.md", "Makefile", "setup.py"} <= present
    sources = [path for path in (ROOT / "_ext").rglob("*.p[xy]*") if path.suffix != ".pyc"]
    assert {f"dynafast/{path.relative_to(ROOT)}" for path in sources} <= present
    assert {path.relative_to(ROOT).as_posix() for path in (ROOT / "tests").rglob("*.py")} <= present
    generated = [
        name for name in present if name.endswith((".so", ".pyc")) or ("/_ext/" in name and name.endswith(".c"))
    ]
    assert generated == []


def test_wheel_holds_compiled_modules_stubs_and_type_marker(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
    compiled = {name.split(".")[0] for name in names if name.endswith(".so")}
    compiled.remove("dynafast/_ext/shared")  # Cython generates it
    compiled.remove("dynafast/testing/preload/slow_disk")
    assert compiled == {f"dynafast/{path.relative_to(ROOT).with_suffix('')}" for path in (ROOT / "_ext").rglob("*.pyx")}
    assert "dynafast/py.typed" in names
    internal = {name for name in compiled if re.search("/request/(?!coordinator|view)", name)}  # have no Python callers
    assert {f"{name}.pyi" for name in compiled - internal} <= names
    assert not [name for name in names if name.endswith((".pyx", ".c")) or name.startswith("tests")]


@pytest.fixture(scope="module")
def home(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An environment that has the wheel, its declared dependencies and nothing else, and finds no compiler."""
    tmp_path = tmp_path_factory.mktemp("installed")
    home = tmp_path / "environment"
    venv.create(home, with_pip=False)
    python = home / "bin" / "python"
    site = Path(_call(python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))", cwd=tmp_path).strip())
    install = ("-m", "pip", "--python", python, "install", "--quiet", "--no-index", "--no-deps")
    _call(sys.executable, *install, wheel, cwd=tmp_path, path=home / "bin")
    needed: dict[str, metadata.Distribution] = {}
    for requirement in next(iter(metadata.distributions(name="dynafast", path=[str(site)]))).requires or ():
        _closure(requirement, needed)
    for found in needed.values():
        _copy_distribution(found, site)
    return home


def test_wheel_in_empty_environment_imports_every_module_and_runs(home: Path, tmp_path: Path) -> None:
    python = home / "bin" / "python"
    origin, *names = _call(python, "-c", IMPORT_ALL, cwd=tmp_path).split()
    assert Path(origin).is_relative_to(home)
    assert {"dynafast.testing", "dynafast.net.server", "dynafast.demo.steps", "dynafast._ext.data.ring"} <= set(names)
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert _call(home / "bin" / "dynafast", "--version", cwd=tmp_path) == f"dynafast {version}\n"
    put_and_get = runpy.run_path(str(ROOT / "packaging" / "wheels.py"))["PUT_AND_GET"]  # as `make wheels` tries a wheel
    _call(python, "-c", put_and_get, cwd=tmp_path, path=home / "bin")


def test_wheel_simulates_but_asks_for_a_checkout_to_inject_a_bug(home, tmp_path):
    sim = [home / "bin" / "dynafast", "sim"]
    assert "sim: ok" in _call(*sim, "--scenario", "lost-clock", cwd=tmp_path)
    done = subprocess.run(
        [*sim, "--break", "ack-before-w"], cwd=tmp_path, env={}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert "without injected bugs: run make build in a checkout" in done.stderr


@pytest.mark.parametrize("tls", [False, True])
def test_wheel_runs_the_guide_to_benchmarks(home: Path, tmp_path: Path, *, tls: bool) -> None:
    """The loads are shortened and the limits raised, so that the machine's speed does not matter."""
    guide = re.sub(r"p99\.9=\d+ms", "p90=60s", (ROOT / "docs/guide/testing.md").read_text(encoding="utf-8"))
    blocks = re.findall(r"(?s)```\w+\n(.*?)```", guide)
    (commands,) = [block for block in blocks if block.startswith("dynafast bench")]
    tests = "\n".join(block for block in blocks if "run_load(" in block)
    light = ["--records=50", "--seconds=0.2", "--warmup=0", "--rate=100"]
    with Cluster(1, keys=tls) as cluster:
        at, temporary = cluster.addresses[0], "--nodes=1"
        if tls:
            ca, token = cluster.authority.folder / "authority.crt", cluster.authority.token("bench", Level.WRITE)
            at, temporary = f"tls://{at} --ca={ca} --token={token}", f"{temporary} --tls"
        for line, verdict in zip(
            commands.splitlines(), ["All requests succeeded", "met:", "Highest rate"], strict=True
        ):
            command = line.replace("127.0.0.1:7411", at) if "--at" in line else f"{line} {temporary}"
            command = re.sub(r" --rate \d+", "", command)
            assert verdict in _call(*command.split(), *light, cwd=tmp_path, path=home / "bin")
    needed: dict[str, metadata.Distribution] = {}
    _closure("pytest", needed)
    for found in needed.values():
        _copy_distribution(found, tmp_path)
    tests = tests.replace("rate=200, seconds=5, events={2:", "rate=50, seconds=1, events={0.4:")
    (tmp_path / "test_sla.py").write_text(f"import pytest\npytestmark = pytest.mark.dynafast(keys={tls})\n{tests}")
    assert "3 passed" in _call("python", "-m", "pytest", "test_sla.py", cwd=tmp_path, path=home / "bin")
