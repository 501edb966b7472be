"""Prints the calls that crash, and exits with status 1 if there are any."""

import argparse
import gc
import logging
import sys
import warnings
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from itertools import groupby
from tempfile import TemporaryDirectory

from dynafast.testing import Cluster
from tests.ext.wrong_arguments import instances, surface
from tests.ext.wrong_arguments.calls import Caller
from tests.ext.wrong_arguments.isolation import confine_to, crash_of


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.ext.wrong_arguments", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--count", type=int, default=1, help="the number of seeds")
    parser.add_argument("--only", default="", metavar="TEXT", help="only modules that have this in their name")
    parser.add_argument("--share", type=float, default=1, help="of the wrong calls to make outside compiled modules")
    options = parser.parse_args()
    targets = sorted({*surface.public_api(), *surface.compiled()}, key=surface.name_of)
    classes: dict[str, list[type]] = {}
    for target in targets:
        classes.setdefault(target.__name__, []).append(target)
    chosen = [target for target in targets if options.only in target.__module__]
    of_a_node = instances.of_a_node()
    instances.import_clients()
    gc.freeze()  # else a collection in a child copies all pages of the parent

    def exercise(module: str, group: list, seed: int, announce: Callable[[str], None]) -> None:
        confine_to(cluster.addresses[0])
        logging.disable()
        warnings.simplefilter("ignore")
        sys.unraisablehook = sys.excepthook = lambda *_: None  # compiled functions that cannot raise report to these
        caller = Caller(announce, of_a_node, classes, cluster.addresses[0])
        if ".client." in module or ".copies." in module:
            announce("the setup of the clients")
            caller.instances = instances.of_clients(cluster.addresses[0], caller.loop)
        for target in group:
            caller.exercise(target, seed, share=1 if "._ext." in module else options.share)

    crashes = 0
    cluster = Cluster(1, partitions=8, durability="interval", start_timeout_s=300)
    with cluster, TemporaryDirectory() as directory, chdir(directory):  # an argument may pass for a relative path
        for seed in range(options.seed, options.seed + options.count):
            for module, group in groupby(chosen, key=lambda target: target.__module__):
                if crash := crash_of(partial(exercise, module, list(group), seed)):
                    crashes += 1
                    sys.stdout.write(f"seed {seed}: {crash}\n")
                    sys.stdout.flush()
    sys.stdout.write(f"{len(chosen)} functions and classes, {crashes} crashes\n")
    return 1 if crashes else 0


if __name__ == "__main__":
    sys.exit(main())
