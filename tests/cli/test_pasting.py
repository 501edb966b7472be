"""A command that dynafast prints does what its message says when it is pasted into a shell."""

import ast
import re
import shlex
import subprocess

import pytest

from dynafast.cli.main import _COMMANDS
from dynafast.cli.output import print_text
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from dynafast.text.advice import Blank, command_line
from tests.sources import ROOT, python_nodes
from tests.tools import need

WORDS = ["plain", "", "two  spaces", "it's", "back\\slash\\", "\\'", '"$HOME"', "=ls", "~", "#*", "{a,b}", "!x", "ä"]

# A program with its subcommands and options, up to a value that follows them.
OPEN_COMMAND = re.compile(rf"\b(dynafast ({'|'.join(_COMMANDS)})|redis-cli|redis-server)( [a-z]+)?( [A-Z]+| --\S+)* $")


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_every_shell_passes_the_same_words(shell, tmp_path):
    need(shell)
    line = command_line("printf", "%s\\n", *WORDS, Blank("NAME"))
    done = subprocess.run([shell, "-c", line], capture_output=True, text=True, check=True, cwd=tmp_path)
    assert done.stdout.splitlines() == [*WORDS, "NAME"]


def test_no_command_is_built_as_text():
    found = []
    for path in (ROOT / "dynafast").rglob("*.py"):
        for node in python_nodes(path):
            parts = node.values[:-1] if isinstance(node, ast.JoinedStr) else []
            texts = [part.value for part in parts if isinstance(part, ast.Constant)]
            found += [(path.name, text) for text in texts if OPEN_COMMAND.search(text)]
    assert found == [], "build these with dynafast.text.advice.command_line"


def test_a_command_is_never_wrapped(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "30")
    command = command_line("dynafast", "certs", "list", "--from", "a  directory with a long name")
    print_text(f"a sentence that is longer than a line: {command}")
    assert capsys.readouterr().out == f"a sentence that is longer than\n  a line:\n  {command}\n"


def test_an_error_keeps_the_spaces_in_its_command(run, tmp_path):
    directory = str(tmp_path / "my  keys")
    create = shlex.split(run("certs", "list", "--from", directory).err.rpartition(": ")[2])
    issue = shlex.split(run(*create[1:]).out.decode().rpartition(": ")[2])
    assert issue[-1] == directory
    assert run(*issue[1:]).status == 0


def test_a_hint_has_the_access_of_its_command_but_no_secret(run, tmp_path):
    with Cluster(1, partitions=4, keys=True) as cluster, cluster.client() as client:
        client.atomic.put("-it's", "7")
        token = cluster.authority.token("app", Level.READ)
        (file := tmp_path / "my token").write_text(token)
        get = ["get", "--at", f"tls://{cluster.addresses[0]}", "--ca", str(cluster.authority.folder / AUTHORITY)]
        hint = shlex.split(run(*get, "--token", f"@{file}", "--", "-it's").err.rpartition(": ")[2])
        assert run(*hint[1:]).out == b"7"
        assert "--token TOKEN " in run(*get, "--token", token, "--", "-it's").err
