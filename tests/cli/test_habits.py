"""What people type out of habit: -h, help, the tab key, and times with units."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest

from dynafast.cli.durations import Duration
from dynafast.cli.main import cli
from dynafast.config import check_duration, duration_s
from dynafast.errors import ConfigError
from dynafast.text.wording import parse_duration
from tests.client.fake import PUT


def all_commands(group=cli, path=()):
    for name in group.list_commands(click.Context(group)):
        command = group.get_command(click.Context(group), name)
        yield (*path, name), command
        if isinstance(command, click.Group):
            yield from all_commands(command, (*path, name))


def test_every_command_has_its_help_in_three_ways(run, monkeypatch):
    # click remembers the names of a command's help option, and other tests call commands without the top group.
    for _, command in all_commands():
        monkeypatch.setattr(command, "_help_option", None, raising=False)
    for path in [(), *dict(all_commands())]:
        full = run(*path, "--help")
        assert (full.status, full.out.startswith(b"Usage: dynafast")) == (0, True), path
        assert run(*path, "-h") == run("help", *path) == full, path
    assert run("certs", "help", "node") == run("certs", "node", "--help")
    assert "Did you mean 'put'?" in run("help", "set").err


def test_help_and_h_are_still_keys_and_values(node, run):
    assert run("put", "help", "--", "-h").status == 0
    assert run("get", "help").out == b"-h"
    add = dict(all_commands())["counter", "add"]
    parent = cli.make_context("dynafast", ["counter"])
    assert add.make_context("add", ["-hits", "-2"], parent).params["key"] == b"-hits"


def test_the_list_of_commands_imports_no_more_than_the_version_does():
    def modules(flag):
        code = f"import sys; from dynafast.cli.main import main; main([{flag!r}]); print(*sys.modules, file=sys.stderr)"
        done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
        return {name for name in done.stderr.split() if name.startswith("dynafast")}

    assert modules("--help") <= modules("--version")


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("dynafast de", ["dev", "delete", "demote", "demo"]),
        ("dynafast help sta", ["status"]),
        ("dynafast certs ro", ["rotate"]),
        ("dynafast dev f", ["freeze"]),
        ("dynafast put k v --tt", ["--ttl"]),
        ("dynafast import --format j", ["jsonl", "json"]),
        ("dynafast certs wrong ro", ["rotate"]),
        ("dynafast work", ["file,work"]),
    ],
)
def test_words_are_completed(run, monkeypatch, words, expected):
    monkeypatch.setenv("_DYNAFAST_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", words)
    monkeypatch.setenv("COMP_CWORD", str(words.count(" ")))
    done = run()
    assert (done.status, done.err) == (0, "")
    assert [word.removeprefix("plain,") for word in done.out.decode().split()] == expected


# Each script loads the completion as the help says, and prints what the shell offers for "dynafast sta".
SCRIPTS = {
    "bash": 'eval "$(dynafast completion bash)"; COMP_WORDS=(dynafast sta); COMP_CWORD=1;'
    ' _dynafast_completion dynafast; echo "${COMPREPLY[@]}"',
    "fish": "dynafast completion fish | source; complete -C 'dynafast sta'",
    "zsh": 'autoload compinit; compinit -uD; eval "$(dynafast completion zsh)"; words=(dynafast sta); CURRENT=2;'
    " _describe() { print -l ${(P)3} }; $_comps[dynafast]",
}


@pytest.mark.parametrize("shell", [shell for shell in SCRIPTS if shutil.which(shell)])
def test_a_real_shell_completes_a_command(shell, tmp_path):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "HOME": str(tmp_path)}
    done = subprocess.run([shell, "-c", SCRIPTS[shell]], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stdout.startswith("status"), done


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("500ms", 0.5), ("90s", 90), ("30m", 1800), ("12 min", 720), ("1.5h", 5400), ("1h30m", 5400), ("2w", 1_209_600)],
)
def test_a_duration_has_units(text, seconds):
    assert parse_duration(text) == Duration().convert(text, None, None) == seconds


@pytest.mark.parametrize("text", ["", "m", "30M", "-1s", "1h30", "1y", "1..5s", "1e3s", "nan", "inf"])
def test_other_text_is_no_duration(text):
    assert parse_duration(text) is None
    with pytest.raises(click.BadParameter, match="such as 500ms"):
        Duration().convert(text, None, None)


def test_a_plain_number_has_the_unit_of_its_option():
    assert [Duration("d").convert(text, None, None) for text in ("30", "36h", "1e1")] == [30, 1.5, 10]


def test_a_retention_is_a_duration_like_any_other():
    assert [duration_s(check_duration("feed", given)) for given in ("1h30m", "5400", 5400)] == [5400] * 3
    for wrong in ("0", "500ms", "53w", "nan", True):
        with pytest.raises(ConfigError, match="from 1s to 365d"):
            check_duration("feed", wrong)


def test_every_option_for_a_time_takes_a_duration():
    names = {"ttl", "timeout", "window", "seconds", "warmup", "minutes", "days"}
    options = [(path, param) for path, command in all_commands() for param in command.params if param.name in names]
    assert {param.name for _, param in options} == names
    assert [(path, param.name) for path, param in options if not isinstance(param.type, Duration)] == []


def test_a_ttl_with_a_unit_reaches_the_node(node, run):
    assert run("put", "k", "v", "--ttl", "30m", "--timeout", "1m").status == 0
    assert run("put", "k", "v", "--ttl", "1800").status == 0
    with_unit, plain = node.requests(PUT)
    assert "1800000" in repr(with_unit)
    assert "1800000" in repr(plain)
    assert run("get", "k", "--timeout", "2m").status == 2
