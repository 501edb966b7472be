"""Options that take addresses. A command uses all that it is given, or says which it leaves out."""

from collections.abc import Callable, Sequence
from typing import Any

import click
from click.core import ParameterSource

from dynafast.cli.output import warn
from dynafast.client.secure import SCHEME
from dynafast.errors import NotReachedError, RequestTimeoutError
from dynafast.protocol.address import DEFAULT_ADDRESS, parse_address, split_addresses

# Keys of `click.Context.meta`, each followed by the name of a repeated option.
LAST = "dynafast.last"  # the addresses in its last value
CHOSEN = "dynafast.chosen"  # those of all its addresses that belong to the same cluster


def all_addresses(ctx: click.Context, param: click.Parameter, texts: Sequence[str]) -> tuple[str, ...]:
    """Return the addresses of a repeatable option, each of whose values may list several."""
    if len(texts) > 1 and ctx.get_parameter_source(param.name or "") is ParameterSource.COMMANDLINE:
        ctx.meta[LAST + param.opts[0]] = split_addresses(texts[-1])
    return tuple(dict.fromkeys(address for text in texts for address in split_addresses(text)))


def nodes_option[Function: Callable[..., object]](
    name: str, cluster: str, **settings: Any
) -> Callable[[Function], Function]:
    """Return an option that names nodes of a cluster. The command must pass them to `check_nodes`."""
    variable = f"DYNAFAST_{name.upper()}"
    return click.option(
        f"--{name}",
        metavar="[tls://]HOST:PORT",
        envvar=variable,
        multiple=True,
        callback=all_addresses,
        help=f"A node of {cluster}. For several, use commas. {variable} also sets it.",
        **settings,
    )


def at_option[Function: Callable[..., object]](command: Function) -> Function:
    """Give a command the option ``--at``."""
    return nodes_option("at", "the cluster", default=[str(DEFAULT_ADDRESS)], show_default=True)(command)


def check_nodes(option: str, addresses: Sequence[str]) -> None:
    """Raise ConfigError unless all are addresses. Unlike an error in a callback, it is printed as ``--json`` asks."""
    for address in addresses:
        parse_address(address.removeprefix(SCHEME), setting=option)


def first_response[T](addresses: Sequence[str], ask: Callable[..., T], **arguments: object) -> T:
    """Call *ask* with each address as its argument ``at``, until a node responds.

    A node that fails is reported once. For the rest of the command, it is asked last.
    """
    meta = click.get_current_context().meta
    addresses = meta.get(CHOSEN + "--at", addresses)
    failed: set[str] = meta.setdefault("dynafast.failed", set())
    *others, last = sorted(addresses, key=lambda address: address in failed)
    for address in others:
        try:
            return ask(at=address, **arguments)
        except NotReachedError, RequestTimeoutError:
            if address not in failed:
                warn(f"{address} does not respond: asking the next node of --at")
            failed.add(address)
    return ask(at=last, **arguments)
