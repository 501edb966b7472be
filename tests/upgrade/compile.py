"""Takes the place of a release's ``setup.py``. Modules that the cache lacks are compiled without optimisation."""

import runpy

from setuptools import setup


def main():
    script = runpy.run_path("setup.py")

    class QuickBuild(script["CachedBuild"]):
        def _fingerprint(self, extension, tools):
            if not (script["CACHE"] / super()._fingerprint(extension, tools)).exists():
                extension.extra_compile_args.append("-O0")
            return super()._fingerprint(extension, tools)

    setup(ext_modules=script["extensions"], cmdclass={"build_ext": QuickBuild})


if __name__ == "__main__":  # Cython's worker processes import this file
    main()
