"""``build.py FILE...``: compiles the modules that are made of these files, as the tree's ``setup.py`` does, at -O0."""

import runpy
import signal
import sys
from pathlib import Path

from setuptools import setup


def main() -> None:
    """Compile the modules, or take them from the cache."""
    # Otherwise Ctrl-C would end this process with the same status as an error in the source.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    script = runpy.run_path("setup.py")
    changed = {Path(file).resolve() for file in sys.argv[1:]}
    extensions = [
        one for one in script["extensions"] if changed.intersection(map(Path.resolve, script["inputs_of"](one)))
    ]
    for extension in extensions:
        extension.extra_compile_args.append("-O0")
    setup(
        name="mutant",
        packages=[],
        ext_modules=extensions,
        cmdclass={"build_ext": script["CachedBuild"]},
        script_args=["--quiet", "build_ext", "--inplace"],
    )


if __name__ == "__main__":
    main()
