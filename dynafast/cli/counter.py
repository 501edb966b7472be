"""``dynafast counter``: each subcommand makes one call on a counter of the blocking client."""

from typing import Any

import click

from dynafast.cli.data import read_options, write_options
from dynafast.cli.durations import Duration
from dynafast.cli.main import CommandGroup
from dynafast.cli.options import json_option, key_argument, node_options, open_client
from dynafast.cli.output import print_json

_window_option = click.option(
    "--window", type=Duration(), help="Use the counter that starts again at this interval, such as 1m."
)


@click.group(cls=CommandGroup)
def counter() -> None:
    """Add to, read and reset counters.

    A counter takes increments on both sides of a split, and counts each of them once. It is stored in the items of
    its KEY.
    """


class _TakesDashes(click.Command):
    """A command whose arguments may begin with a dash, as a negative amount does."""

    ignore_unknown_options = True

    def get_help_option_names(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click passes it
        """Leave out ``-h``, which click would find inside an argument such as ``-hits``."""
        return ["--help"]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take a lone ``-h`` for ``--help``."""
        return super().parse_args(ctx, ["--help"] if args == ["-h"] else args)


@counter.command(cls=_TakesDashes)
@key_argument
@click.argument("amount", type=int, default=1)
@_window_option
@write_options
@node_options()
def add(*, key: bytes, amount: int, window: float | None, at: tuple[str, ...], timeout: float, **needs: Any) -> None:
    """Add AMOUNT to the counter KEY. The default is 1.

    After exit status 5, the increment counts at most once, so running the command again may count it twice.
    """
    if key.startswith(b"--"):
        raise click.NoSuchOption(key.decode(errors="replace"))
    with open_client(at, timeout) as client:
        client.counter(key, window=window).add(amount, **needs)


@counter.command()
@key_argument
@_window_option
@click.option("--previous", is_flag=True, help="With --window: read the window before the present one.")
@read_options
@json_option
@node_options()
def value(
    *,
    key: bytes,
    window: float | None,
    previous: bool,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
    **needs: Any,
) -> None:
    """Print the count of KEY, which is 0 for a new counter."""
    if previous and window is None:
        raise click.UsageError("--previous is for a counter with windows: add --window")
    with open_client(at, timeout) as client:
        count = client.counter(key, window=window).value(previous=previous, **needs)
    if as_json:
        print_json({"value": count})
    else:
        click.echo(count)


@counter.command()
@key_argument
@click.option("--to", default=0, metavar="N", help="The new count. Default: 0.")
@_window_option
@node_options()
def reset(*, key: bytes, to: int, window: float | None, at: tuple[str, ...], timeout: float) -> None:
    """Set the count of KEY. Increments that are concurrent with this still count."""
    with open_client(at, timeout) as client:
        client.counter(key, window=window).reset(to)
