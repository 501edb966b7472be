"""``dynafast demo``: stores files on a cluster of real processes and reads them back, while nodes come and go."""

from pathlib import Path

import click

from dynafast.cli.main import Exit
from dynafast.demo.corpus import collect, standard_library
from dynafast.errors import DynafastError

NODES_MIN = 3  # with fewer nodes, no majority of the three replicas is left while one node is killed
NODES_MAX = 20
FAILED = 1


@click.command()
@click.argument("folder", metavar="[DIR]", required=False, type=click.Path(path_type=Path))
@click.option(
    "--nodes",
    type=click.IntRange(NODES_MIN, NODES_MAX),
    default=5,
    show_default=True,
    help="The number of node processes.",
)
@click.option("--keep", is_flag=True, help="Leave the cluster and its dashboard running until Ctrl-C.")
@click.pass_context
def demo(ctx: click.Context, *, folder: Path | None, nodes: int, keep: bool) -> None:
    """Store and verify files while nodes come and go.

    The demo stores all files in DIR (default: Python's standard library) and reads them back. Meanwhile a node joins,
    another one is killed and started again, and a third one leaves. Watch that in a browser: the demo prints the
    address of the dashboard. Then all replicas must agree. Two sessions and a counter are written on both sides of a
    failure: the sessions must have one outcome, and the counter must be exact. At the end, one node freezes and another
    is killed under a steady load, of which 99.9 % should take at most 300 ms. A missed latency is reported, but only a
    failed request or a lost write fails the demo. The last line of the output is the result. Everything runs on this
    machine, in processes and a temporary directory that are removed afterwards.
    """
    root = standard_library() if folder is None else folder
    try:
        corpus = collect(root)
    except OSError as error:
        raise click.UsageError(f"{str(root)!r} cannot be read: {error.strerror}") from error
    if not corpus.items:
        raise click.UsageError(f"{str(root)!r} has no regular file to store")
    from dynafast.demo.cluster import run_demo  # here: --help and usage errors need not wait for trio

    try:
        outcome = run_demo(corpus, nodes=nodes, keep=keep)
    except DynafastError as error:
        click.echo(f"dynafast: {error}", err=True)  # may contain the end of a node's log, which has several lines
        ctx.exit(FAILED)
    click.echo(outcome.line())
    ctx.exit(Exit.DONE if outcome.ok else FAILED)
