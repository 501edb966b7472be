"""``dynafast completion``: prints the script with which a shell completes commands and options."""

import click
from click.shell_completion import get_completion_class

from dynafast.cli.main import COMPLETION_VARIABLE


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the script that lets a shell complete commands and options.

    \b
    To load it in every shell, add one line:
      ~/.bashrc:                   eval "$(dynafast completion bash)"
      ~/.zshrc, after compinit:    eval "$(dynafast completion zsh)"
      ~/.config/fish/config.fish:  dynafast completion fish | source
    """  # noqa: D301 - click keeps the lines of a paragraph that begins with this character
    kind = get_completion_class(shell)
    assert kind is not None
    click.echo(kind(ctx.find_root().command, {}, "dynafast", COMPLETION_VARIABLE).source())
