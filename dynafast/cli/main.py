"""The command ``dynafast``: finds and runs the subcommand, and turns an error into one line and an exit status.

The module of a subcommand is imported only when the subcommand is called, so ``dynafast get`` need not wait for the
imports of ``dynafast serve``.
"""

import errno
import gc
import importlib
import os
import re
import sys
import traceback
from collections.abc import Sequence
from copy import copy
from enum import IntEnum
from keyword import iskeyword
from typing import NamedTuple, cast

import click
from click.shell_completion import CompletionItem, shell_complete

from dynafast import __version__
from dynafast.cli.completion import COMPLETION_VARIABLE, complete_files_by_default
from dynafast.cli.output import JSON, print_json, warn
from dynafast.cli.passwords import without_passwords
from dynafast.cli.variables import near_misses
from dynafast.errors import (
    BulkError,
    ConfigError,
    ConflictError,
    DynafastError,
    IncompleteChangeError,
    NotReachedError,
    RequestError,
    RequestTimeoutError,
    UnavailableError,
    WorkerFailedError,
    WriteUncertainError,
    without_tokens,
)
from dynafast.system.terminal import escaping
from dynafast.text.advice import without_degrade


class Exit(IntEnum):
    """The exit statuses. Scripts rely on them, so their meaning must not change."""

    DONE = 0
    NOT_FOUND = 1
    USAGE = 2
    SEVERAL_VERSIONS = 3
    REFUSED = 4
    UNKNOWN = 5  # a write may or may not have happened
    NOT_REACHED = 6
    SLA_MISSED = 7
    BUG = 70  # EX_SOFTWARE of sysexits.h; Python's own status for a crash, 1, would mean "not found"
    OUTPUT = 74  # EX_IOERR of sysexits.h: stdout could not be written
    REMOVED = 78  # EX_CONFIG of sysexits.h; only for ``serve --if-removed halt``
    INTERRUPTED = 130  # as shells report it: 128 + SIGINT
    PIPE_CLOSED = 141  # as shells report it: 128 + SIGPIPE


# The errors of an output that cannot be written any more. Any other OSError that reaches `main` is a bug.
_OUTPUT_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO})


class _Entry(NamedTuple):
    """What ``--help`` and completion know of a command without importing it.

    Attributes:
        module: defines the command under its name. It is in dynafast.cli unless it has a full name.
        summary: its line in the list of commands.
    """

    module: str
    summary: str


# The commands, under their headings in --help.
_TASKS = {
    "Run servers": {
        "dev": _Entry("dev", "Run a local cluster for development, until Ctrl-C."),
        "serve": _Entry("serve", "Run a node, or several with --workers, until SIGTERM."),
        "init": _Entry("serve", "Create a cluster in an empty data directory, and exit."),
        "web": _Entry("web", "Serve the dashboard, until SIGTERM or Ctrl-C."),
        "dynamodb": _Entry("dynamodb", "Serve DynamoDB's API, until SIGTERM or Ctrl-C."),
        "certs": _Entry("certs", "Issue TLS certificates for nodes and tokens for clients."),
    },
    "Read and write": {
        "put": _Entry("data", "Store VALUE under KEY."),
        "get": _Entry("data", "Write the value of KEY to stdout, byte for byte."),
        "delete": _Entry("data", "Delete KEY."),
        "items": _Entry("items", "List the items of KEY in order, one name per line."),
        "counter": _Entry("counter", "Add to, read and reset counters."),
        "scan": _Entry("listing", "List the keys of the cluster, one per line."),
        "count": _Entry("listing", "Count the keys of the cluster."),
        "watch": _Entry("watch", "Print changes as they happen, as JSON lines."),
    },
    "Inspect the cluster": {
        "status": _Entry("inspect", "Show the cluster and its members, as one node sees them."),
        "top": _Entry("top", "Show hot keys, busy clients, and why requests are slow."),
        "usage": _Entry("usage", "Show keys and bytes by prefix, and the largest keys."),
        "ring": _Entry("inspect", "Show the partition of KEY and its preference list."),
        "check": _Entry("members", "Compare the replicas of every partition."),
    },
    "Change the members": {
        "plan": _Entry("members", "Show how much data a change would move between which nodes."),
        "leave": _Entry("members", "Decommission node or host NAME, which hands over its data."),
        "remove": _Entry("members", "Remove the dead node or host NAME permanently."),
        "weight": _Entry("members", "Change the share of the data of node or host NAME."),
        "regions": _Entry("regions", "Give a running cluster another region."),
    },
    "Back up and copy": {
        "backup": _Entry("dynafast.cli.backups.commands", "Add a full or incremental backup to DIR."),
        "restore": _Entry("dynafast.cli.backups.restore", "Restore a backup from the directory DIR."),
        "export": _Entry("exporting", "Save all keys and items in FILE, atomic ones too."),
        "import": _Entry("importing", "Load an export, a CSV or JSON file, or a Redis server."),
        "mirror": _Entry("standby", "Keep a standby cluster up to date."),
        "promote": _Entry("standby", "Make a standby take writes."),
        "demote": _Entry("standby", "Make a cluster a read-only standby."),
    },
    "Maintain": {
        "upgrade": _Entry("upgrade", "Check that all members run this release."),
        "limit": _Entry("limit", "Limit the rates and the stored bytes of a prefix."),
        "compact": _Entry("compact", "Erase deleted and expired data from the disks now."),
        "reset-clock": _Entry("clock", "Reset a stopped node's saved time to the system clock."),
        "completion": _Entry("completion", "Print a script for tab completion in bash, zsh or fish."),
    },
    "Try it out": {
        "demo": _Entry("dynafast.demo.command", "Store and verify files while nodes come and go."),
        "bench": _Entry("bench", "Measure rate and latency, and check an SLA."),
        "sim": _Entry("sim", "Run a cluster under faults in virtual time, and check it."),
    },
}
_LISTED = {name: entry for commands in _TASKS.values() for name, entry in commands.items()}
_COMMANDS = {**_LISTED, "worker": _Entry("worker", "Internal: serve --workers starts it.")}

# These need the compiled modules of a node, even to be imported.
WITH_NODES = frozenset({"serve", "init", "reset-clock", "sim"})


# What users may type for these commands, as other stores call them.
_OTHER_NAMES = {
    "set": "put",
    "rm": "delete",
    "del": "delete",
    "list": "scan",
    "ls": "scan",
    "range": "items",
    "query": "items",
    "start": "serve",
    "incr": "counter",
    "keys": "certs",
    "withdraw": "revoke",
}


class CommandGroup(click.Group):
    """A group that takes ``help COMMAND``, shows its help if it gets no command, and suggests names for a wrong one."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """See `click.Command`."""
        if args[:1] == ["help"]:
            args = [word for word in args if word != "help"] + ["--help"]
        # While a shell completes a word, parsing is resilient, and must print nothing.
        if not args and not self.invoke_without_command and not ctx.resilient_parsing:
            click.echo(ctx.get_help())
            ctx.exit(Exit.USAGE)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """See `click.Group`. Every command is found here, so this is where its repeated options are refused."""
        name = args[0]
        if self.get_command(ctx, name) is None and not ctx.resilient_parsing:
            from difflib import get_close_matches  # here: only a wrong name needs it

            names = self.list_commands(ctx)
            near = [_OTHER_NAMES[name]] if _OTHER_NAMES.get(name) in names else get_close_matches(name, names)
            hint = f"Did you mean {' or '.join(map(repr, near))}?" if near else f"See {ctx.command_path} --help."
            raise click.UsageError(f"No such command {name!r}. {hint}", ctx)
        found, command, rest = super().resolve_command(ctx, args)
        if command is not None and not ctx.resilient_parsing:
            _refuse_repetitions(command, rest)
        return found, command, rest


def _refuse_repetitions(command: click.Command, args: list[str]) -> None:
    """Raise UsageError if an option that takes one value is given different ones. Click would keep only the last."""
    # A twin of the command collects all values, unconverted. Other mistakes are left to the real command.
    twin = copy(command)
    twin.params = list(map(copy, command.params))
    single = [param for param in twin.params if isinstance(param, click.Option) and not param.multiple]
    for option in single:
        option.multiple = True
    values, _, _ = twin.make_parser(click.Context(twin, resilient_parsing=True)).parse_args(list(args))
    for option in single:
        given = values.get(option.name or "")
        if isinstance(given, list) and len(set(given)) > 1:
            names = "/".join([option.opts[0], *option.secondary_opts])
            raise click.UsageError(f"{names} is given {len(given)} times, but takes one value: pass only one")


class _LazyGroup(CommandGroup):
    """Imports the module of a subcommand only when that subcommand is needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click passes it
        """Return the names of all commands, in the order in which a new user needs them."""
        return list(_LISTED)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """List the commands by task."""
        width = max(map(len, _LISTED))
        for task, commands in _TASKS.items():
            with formatter.section(task):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in commands.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the commands and options that begin with *incomplete*."""
        names = [name for name in _LISTED if name.startswith(incomplete)]
        commands = [CompletionItem(name, help=_LISTED[name].summary) for name in names]
        return commands + click.Command.shell_complete(self, ctx, incomplete)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command of that name, or None. Raises ConfigError if this Python cannot run it."""
        if cmd_name not in _COMMANDS:
            return None
        if cmd_name in WITH_NODES:
            from dynafast.system import node_python  # here: short commands need not wait for its imports

            if ctx.resilient_parsing and not node_python.runs_nodes():
                return None
            node_python.require_nodes(f"dynafast {cmd_name}")
        name = _COMMANDS[cmd_name].module
        module = importlib.import_module(name if "." in name else f"dynafast.cli.{name}")
        function = f"{cmd_name}_" if iskeyword(cmd_name) else cmd_name.replace("-", "_")
        return cast(click.Command, getattr(module, function))


@click.group(cls=_LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, message="dynafast %(version)s")
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Run and use dynafast, a highly available key-value store.

    Start with dynafast dev. For the options of a command, run dynafast help COMMAND. A DURATION is a number of
    seconds, or has units: 500ms, 90s, 30m, 1h30m, 7d, 2w.

    Exit status: 0 done, 1 not found, 2 usage, 3 several versions, 4 refused, 5 outcome unknown,
    6 not reached, 7 SLA missed.
    """
    # The process that has started a worker has warned already.
    if ctx.invoked_subcommand != "worker":
        for warning in near_misses(os.environ):
            warn(warning)


def _cause(error: DynafastError) -> DynafastError:
    """Return the error whose code and advice stand for *error*."""
    return error.worst if isinstance(error, BulkError) else error


def exit_status(error: DynafastError) -> Exit:
    """Return the exit status for *error*."""
    match _cause(error):
        case ConfigError():
            return Exit.USAGE
        case ConflictError():
            return Exit.SEVERAL_VERSIONS
        case WriteUncertainError():
            return Exit.UNKNOWN
        case NotReachedError() | RequestTimeoutError():
            return Exit.NOT_REACHED
        case WorkerFailedError():
            return Exit.BUG
    return Exit.REFUSED


def _one_line(error: DynafastError) -> str:
    text = str(error)
    cause = _cause(error)
    if isinstance(cause, RequestError) and not text.startswith(cause.code):
        text = f"{cause.code}: {text}"
    return text


def _advice_with_flags(advice: str, command: str | None) -> str:
    """Reword the client's advice, which names Python's arguments. Only a few commands take quorums."""
    if command not in ("get", "put", "delete", "items", "counter"):
        return advice.partition(", or ")[0]
    advice = without_degrade(advice).replace("overwrite=True", "--overwrite")
    return re.sub(r"\b([pd]?[rw])=", r"--\1 ", advice).replace("sloppy=True", "--sloppy")


def _error_object(error: DynafastError, words: Sequence[str]) -> dict[str, object]:
    """Return what a command with ``--json`` prints when it fails."""
    message = without_passwords(str(error), words)
    if isinstance(cause := _cause(error), RequestError):
        return {"code": cause.code, "message": message, "details": cause.details}
    if isinstance(cause, IncompleteChangeError):
        return {"code": "incomplete", "message": message, "details": {"lacking": cause.lacking}}
    code = {Exit.NOT_REACHED: "not-reached", Exit.USAGE: "usage"}.get(exit_status(error), "error")
    return {"code": code, "message": message, "details": {}}


def _complain(text: str, status: Exit) -> int:
    click.echo(f"dynafast: {without_tokens(text)}", err=True)
    return status


def _fill_standard_files() -> None:
    """Open /dev/null in the place of stdin, stdout or stderr if the caller has closed them.

    Otherwise a socket or a file of the store would get that file descriptor, and printed text would be written into it.
    """
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(number)
    if sys.__stdout__ is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.__stderr__ is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def _drop_stdout() -> None:
    """Send stdout to /dev/null. Otherwise the interpreter would fail again when it flushes stdout at its end."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _run(argv: Sequence[str]) -> int:
    """Run a subcommand and return its exit status. It does what `click.Group.main` does, which hides a closed pipe."""
    if instruction := os.environ.get(COMPLETION_VARIABLE):
        complete_files_by_default()
        return shell_complete(cli, {}, "dynafast", COMPLETION_VARIABLE, instruction)
    try:
        # Without *color*, click would drop escape sequences from what goes to a pipe.
        with cli.make_context("dynafast", list(argv), color=True) as ctx:
            try:
                cli.invoke(ctx)
            except DynafastError as error:
                if isinstance(cause := _cause(error), UnavailableError):
                    cause.advice = _advice_with_flags(cause.advice, ctx.invoked_subcommand)
                if ctx.meta.get(JSON):
                    print_json({"error": _error_object(error, argv)})
                raise
    except click.exceptions.Exit as exit_:
        return exit_.exit_code
    finally:
        sys.stdout.flush()
    return Exit.DONE


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command with the arguments *argv* (None: those of this process) and return the exit status."""
    if argv is None:
        # The modules live as long as the process. This spares the collector several visits to them, mostly at the exit.
        gc.freeze()
    _fill_standard_files()
    sys.stdout = escaping(sys.stdout)
    sys.stderr = escaping(sys.stderr)
    words = sys.argv[1:] if argv is None else argv
    try:
        return _run(words)
    except click.ClickException as error:
        return _complain(without_passwords(error.format_message(), words), Exit.USAGE)
    except DynafastError as error:
        return _complain(without_passwords(_one_line(error), words), exit_status(error))
    except click.Abort:  # Ctrl-C and a closed stdin are no answer either
        return _complain("not confirmed: nothing was done", Exit.INTERRUPTED)
    except KeyboardInterrupt:
        # If a KeyboardInterrupt has passed through `exec` or `eval` of a string, as it may during an import, the
        # interpreter remembers that. At its end it would then kill itself by SIGINT and ignore the exit status. The
        # next `exec` makes it forget.
        exec("")  # noqa: S102
        return _complain("interrupted", Exit.INTERRUPTED)
    except BrokenPipeError:
        _drop_stdout()
        return Exit.PIPE_CLOSED
    except Exception as error:  # noqa: BLE001 - a bug: print the whole traceback, and do not end with status 1
        if isinstance(error, OSError) and error.errno in _OUTPUT_ERRORS:
            _drop_stdout()
            return _complain(f"cannot write to stdout: {error.strerror}", Exit.OUTPUT)
        click.echo(without_tokens(without_passwords(traceback.format_exc(), words)), err=True, nl=False)
        return Exit.BUG
