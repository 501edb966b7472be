"""Options and arguments that several subcommands share: the node, the timeout, keys, values and contexts."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import click

from dynafast import Client
from dynafast.cli.addresses import CHOSEN, LAST, at_option, check_nodes
from dynafast.cli.durations import Duration
from dynafast.cli.output import JSON
from dynafast.cli.region_notice import telling_of_regions
from dynafast.client.secure import Token
from dynafast.errors import BadContextError, NotReachedError, TooLargeError
from dynafast.protocol.limits import SEATS_MAX_COUNT, TIMEOUT_MAX_MS, VALUE_MAX
from dynafast.security.tokens import renewable_token as renewable_token

TIMEOUT_MAX_S = TIMEOUT_MAX_MS // 1000
QUORUM = click.IntRange(1, SEATS_MAX_COUNT)


def as_bytes(_ctx: click.Context, _param: click.Parameter, value: str | None) -> bytes | None:
    """Return an argument as the bytes that the shell has passed, whatever their encoding."""
    return None if value is None else os.fsencode(value)


key_argument = click.argument("key", callback=as_bytes)
optional_key_argument = click.argument("key", callback=as_bytes, required=False)


def bound_options[Function: Callable[..., object]](command: Function) -> Function:
    """Give a command the options ``--start`` and ``--stop`` of a range of items."""
    start = click.option("--start", metavar="NAME", callback=as_bytes, help="Only items from this name on.")
    stop = click.option("--stop", metavar="NAME", callback=as_bytes, help="Only items before this name.")
    return start(stop(command))


def _remember_json(ctx: click.Context, _: click.Parameter, value: bool) -> bool:  # noqa: FBT001 - click calls it so
    ctx.meta[JSON] = value
    return value


json_option = click.option(
    "--json", "as_json", is_flag=True, callback=_remember_json, help="Print the result, or the error, as a JSON object."
)

rate_option = click.option(
    "--rate", metavar="KEYS", type=click.IntRange(1), help="Spare a live cluster: at most so many keys per second."
)


def node_options[Function: Callable[..., object]](*, timeout_s: float = 5.0) -> Callable[[Function], Function]:
    """Give a command the options ``--at`` and those of `connection_options`."""
    return lambda command: at_option(connection_options(timeout_s=timeout_s)(command))


def connection_options[Function: Callable[..., object]](*, timeout_s: float = 5.0) -> Callable[[Function], Function]:
    """Give a command the options ``--ca``, ``--token`` and ``--timeout``, whose default is *timeout_s*."""
    timeout = click.option(
        "--timeout",
        type=Duration(limits=click.FloatRange(0, TIMEOUT_MAX_S, min_open=True)),
        default=timeout_s,
        show_default=True,
        help=f"Time after which to give up, at most {TIMEOUT_MAX_S}s.",
    )
    ca = _key_option("ca", "FILE", "the CA's authority.crt")
    token = _key_option("token", "TOKEN|@FILE", "a token from dynafast certs token")
    return lambda command: timeout(ca(token(command)))


def _key_option[Function: Callable[..., object]](name: str, form: str, what: str) -> Callable[[Function], Function]:
    """Return an option for clusters with keys. It is kept for `open_client`, so that no command has to pass it on."""
    variable = f"DYNAFAST_{name.upper()}"

    def keep(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
        ctx.meta[f"dynafast.{name}"] = value

    return click.option(
        f"--{name}",
        metavar=form,
        envvar=variable,
        expose_value=False,
        callback=keep,
        help=f"With TLS: {what}. {variable} also sets it.",
    )


def secrets() -> tuple[str | None, Token]:
    """Return the options ``--ca`` and ``--token`` of the present command."""
    ctx = click.get_current_context()
    return ctx.meta.get("dynafast.ca"), renewable_token(ctx.meta.get("dynafast.token"))


def cluster_nodes(option: str, nodes: Sequence[str], timeout: float, ca: str | None, token: Token) -> Sequence[str]:
    """Check the addresses of an option, and return those to use. If it is repeated, this asks the nodes."""
    ctx = click.get_current_context()
    last = ctx.meta.get(LAST + option, nodes)
    check_nodes(option, last)
    if earlier := [address for address in nodes if address not in last]:
        from dynafast.cli.clusters import choose_nodes  # here: few commands need it

        connect = partial(Client, timeout=timeout, ca=ca, token=token)
        nodes = ctx.meta[CHOSEN + option] = choose_nodes(option, earlier, last, connect, timeout)
    return nodes


@contextmanager
def open_client(at: tuple[str, ...], timeout: float, *, fallback: tuple[str, str] | None = None) -> Iterator[Client]:
    """Open a client of the nodes *at* for the length of a ``with`` statement.

    *fallback* has what to use in place of ``--ca`` and ``--token``, if they are not given.

    Raises:
        ConfigError: one of them is not an address.
        NotReachedError: no node answers there. The message says what the user can do.
    """
    ca, token = secrets()
    if fallback is not None:
        ca = ca or fallback[0]
        token = token or fallback[1]
    nodes = cluster_nodes("--at", at, timeout, ca, token)
    with Client(nodes, timeout=timeout, ca=ca, token=token) as client:
        try:
            with telling_of_regions(client, click.get_current_context().find_root().invoked_subcommand):
                yield client
        except NotReachedError as error:
            tried = f" of {', '.join(nodes)}" if len(nodes) > 1 else ""
            raise NotReachedError(
                f"no node reached{tried}: {error}. Start one with dynafast serve or dynafast dev, "
                "or name another with --at HOST:PORT"
            ) from error


def read_value(text: str) -> bytes:
    """Return the value for an argument: ``-`` means the content of stdin, ``@FILE`` that of a file, other text itself.

    Raises:
        TooLargeError: the value is longer than `VALUE_MAX`; the rest of it is not read.
        click.UsageError: the file or stdin cannot be read.
    """
    try:
        if text == "-":
            if sys.__stdin__ is None:  # closed by the caller, which is not the same as empty
                raise click.UsageError("'-' reads stdin, which is closed")
            value = sys.stdin.buffer.read(VALUE_MAX + 1)
        elif text.startswith("@"):
            with open(os.path.expanduser(text[1:]), "rb") as file:
                value = file.read(VALUE_MAX + 1)
        else:
            value = os.fsencode(text)
    except OSError as error:
        name = "stdin" if text == "-" else text[1:]
        raise click.UsageError(f"{name!r} cannot be read: {error.strerror}") from error
    if len(value) > VALUE_MAX:
        raise TooLargeError(f"a value must have at most {VALUE_MAX} bytes", {"limit": VALUE_MAX})
    return value


def context_text(context: bytes | None) -> str | None:
    """Return *context* as text for the command line and JSON: URL-safe base64 without padding."""
    import base64  # here: most commands start without it

    return None if context is None else base64.urlsafe_b64encode(context).rstrip(b"=").decode()


def parse_context(text: str | None) -> bytes | None:
    """Return the context for a text of `context_text`; None for None.

    Raises:
        BadContextError: `context_text` returns this text for no context.
    """
    if text is None:
        return None
    import base64

    try:
        context = base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except ValueError:
        context = b""
    if not context or context_text(context) != text:
        raise BadContextError("invalid context: pass one that get --json printed")
    return context
