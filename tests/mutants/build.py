"""``build.py MODULE...``: compiles modules of the tree in the current directory, as its ``setup.py`` does, at -O0."""

import runpy
import signal
import sys

from setuptools import setup


def main() -> None:
    """Compile the modules, or take them from the cache."""
    # Otherwise Ctrl-C would end this process with the same status as an error in the source.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    script = runpy.run_path("setup.py")
    extensions = [extension for extension in script["extensions"] if extension.name in sys.argv[1:]]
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
