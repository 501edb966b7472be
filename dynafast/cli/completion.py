"""``dynafast completion``: prints the script with which a shell completes commands and options."""

import click
from click.shell_completion import CompletionItem, ShellComplete, add_completion_class, get_completion_class

SHELLS = ("bash", "zsh", "fish")

# The script sets this variable when it asks for the words that fit.
COMPLETION_VARIABLE = "_DYNAFAST_COMPLETE"


class _OrFiles(ShellComplete):
    """Where no word of ours fits, lets the shell complete file names, as it does without the script."""

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem]:
        return super().get_completions(args, incomplete) or [CompletionItem(incomplete, type="file")]


def complete_files_by_default() -> None:
    """Give click's completion for each shell the rule of `_OrFiles`."""
    for shell in SHELLS:
        base = get_completion_class(shell)
        assert base is not None
        if not issubclass(base, _OrFiles):
            add_completion_class(type(base.__name__, (_OrFiles, base), {}))


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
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
