"""``python -m tests.fuzz node|peers|gateway``: runs a fuzzer against servers that it starts itself."""

import itertools
import secrets
import sys
import time
from collections import Counter
from importlib import import_module

import click


@click.command()
@click.argument("target", type=click.Choice(["node", "peers", "gateway"]))
@click.option("--seed", type=click.IntRange(0), default=lambda: secrets.randbits(32), help="The first seed.")
@click.option("--minutes", type=click.FloatRange(0), default=0, help="Start further seeds for this long.")
def main(target: str, seed: int, minutes: float) -> None:
    """Fuzz TARGET, and print each seed that fails."""
    fuzz = import_module(f"tests.fuzz.{target}").fuzz
    until = time.monotonic() + 60 * minutes
    outcomes, failed = Counter(), 0
    for current in itertools.count(seed):
        try:
            outcomes += fuzz(current)
        except Exception as error:  # noqa: BLE001 - it is reported with its seed
            failed += 1
            click.echo(f"{type(error).__name__}: {error}\nreplay: python -m tests.fuzz {target} --seed {current}")
        if time.monotonic() >= until:
            break
    click.echo(f"fuzz: seeds={seed}..{current} failed={failed} {dict(outcomes.most_common())}")
    sys.exit(1 if failed else 0)


main()
