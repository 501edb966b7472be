"""Builds and tests a wheel for this Python: ``make wheels`` runs this.

The wheel is in dist/ at the end. It runs on every Linux whose C library is as new as its name says
(``manylinux_2_28``: glibc 2.28), so a wheel for older systems must be built on one.
"""

import os
import shutil
import subprocess
import sys
import tarfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
WORK = ROOT / "build" / "wheels"
TOOLS = WORK / "tools" / "bin"

PUT_AND_GET = """
from dynafast.testing import Cluster
with Cluster(nodes=1, partitions=8) as cluster, cluster.client() as client:
    client.put(b"cart", b"milk")
    assert client.get(b"cart").value == b"milk"
"""


def run(*command: object, path: str = f"{TOOLS}{os.pathsep}{os.environ['PATH']}") -> None:
    """Run *command* away from this checkout's modules and settings. If it fails, show its output and exit."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "DYNAFAST"))}
    words = [str(word) for word in command]
    done = subprocess.run(
        words, cwd=WORK, env={**environment, "PATH": path}, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        sys.exit(f"{done.stdout}{done.stderr}failed with status {done.returncode}: {' '.join(words)}")


def pip(python: object, *words: object, **options: str) -> None:
    """Run pip for another Python, which needs no pip of its own."""
    run(TOOLS / "python", "-m", "pip", "--python", python, "--quiet", "--disable-pip-version-check", *words, **options)


def unpack_source() -> Path:
    """Make the source distribution and return the folder it unpacks to. It has no leftovers of other builds."""
    run(TOOLS / "python", "-m", "build", "--sdist", "--outdir", WORK, ROOT)
    (archive,) = WORK.glob("*.tar.gz")
    with tarfile.open(archive) as files:
        files.extractall(WORK, filter="data")
    return WORK / archive.name.removesuffix(".tar.gz")


def build(python: str, source: Path) -> Path:
    """Build the wheel for one Python and return its path in dist/."""
    made, repaired = WORK / "made", WORK / "repaired"
    for folder in (made, repaired):
        shutil.rmtree(folder, ignore_errors=True)
    pip(python, "wheel", "--no-deps", "--wheel-dir", made, source)
    run(TOOLS / "auditwheel", "repair", "--wheel-dir", repaired, *made.iterdir())
    (wheel,) = repaired.iterdir()
    (ROOT / "dist").mkdir(exist_ok=True)
    return Path(shutil.copy(wheel, ROOT / "dist"))


def test(python: str, wheel: Path) -> None:
    """Install a wheel where no compiler can be found, then start a node and use it."""
    home = WORK / "empty"
    run(python, "-m", "venv", "--clear", "--without-pip", home)
    begun = time.monotonic()
    pip(home / "bin" / "python", "install", wheel, path=str(home / "bin"))
    installed = time.monotonic()
    run(home / "bin" / "python", "-c", PUT_AND_GET, path=str(home / "bin"))
    used = time.monotonic()
    print(f"{wheel.name}: installed in {installed - begun:.1f} s, put and got in {used - installed:.1f} s", flush=True)


def main() -> None:
    """Build and test the wheel."""
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(parents=True)
    run(sys.executable, "-m", "venv", TOOLS.parent)
    run(TOOLS / "python", "-m", "pip", "install", "--quiet", "--upgrade", "pip", "build", "auditwheel", "patchelf")
    test(sys.executable, build(sys.executable, unpack_source()))


if __name__ == "__main__":
    main()
