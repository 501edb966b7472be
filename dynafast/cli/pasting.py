"""Commands for the user to paste, which reach the same cluster as the present command."""

import click
from click.core import ParameterSource

from dynafast.cli.addresses import LAST
from dynafast.text.advice import Blank, command_line


def cluster_command(*words: object, key: str | None = None) -> str:
    """Return a command of dynafast with the present one's ``--at``, ``--ca`` and ``--token``. A *key* comes last.

    What the environment gives applies to the pasted command by itself. A token is a secret, and so becomes a blank.
    """
    ctx = click.get_current_context()
    given = [name for name in ("at", "ca", "token") if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    line = ["dynafast", *words]
    if "at" in given:
        line += ["--at", ",".join(ctx.meta.get(LAST + "--at", ctx.params["at"]))]
    if "ca" in given:
        line += ["--ca", ctx.meta["dynafast.ca"]]
    if "token" in given:
        token = ctx.meta["dynafast.token"]
        line += ["--token", token if token.startswith("@") else Blank("TOKEN")]
    if key is not None:
        line += ["--", key] if key.startswith("-") else [key]
    return command_line(*line)
