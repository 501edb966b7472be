"""Forks ``python -m dynafast ...`` from a process that has imported its modules, which is most of the cost of a start.

While a `Launcher` is installed, `subprocess.Popen` does that by itself. The new process is an ordinary child of its
caller, with the files, variables, directory and session that were asked for. So a test can wait for it, freeze it and
kill it. Only its line in ``ps`` is that of the server.

Anything else starts as usual: a shell's commands, the script ``dynafast``, and a Python with ``-c`` or other flags.

The server is this file, run as a script. It needs only the standard library, so it also serves earlier releases and the
nodes' Python. It forks twice, and Linux hands the orphan to the caller, which is a subreaper for that moment.
"""

import ctypes
import fcntl
import gc
import importlib
import inspect
import io
import json
import os
import runpy
import signal
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

CHECKOUT = str(Path(__file__).parents[1])

# What the server of a command imports. A process imports the rest itself.
_NODE = "cli.serve cli.worker net.server net.workers net.creation net.reactor security.credentials"
MODULES = {
    **dict.fromkeys(("serve", "init", "worker", "dev", "demo"), _NODE),
    "dynamodb": "cli.dynamodb cli.gateway security.authority",
    "web": "cli.web http.server web.app web.connections security.authority",
}
OTHER_MODULES = "cli.data cli.inspect cli.members cli.listing cli.standby cli.backups.commands cli.backups.restore"

# The interpreter or the C library reads variables with these prefixes at its start, so they need another server.
READ_AT_START = ("PYTHON", "LANG", "LC_", "LD_", "MALLOC_", "TZ")

# Other preloaded libraries read their settings as they are loaded, so their processes start as usual.
FORKED_LIBRARIES = ("", "resolver.so")

# With any other values of these arguments of `Popen`, a process starts as usual.
USUAL_OPTIONS = {
    **dict.fromkeys(("executable", "preexec_fn", "gid", "gids", "uid")),
    "close_fds": True,
    "shell": False,
    "umask": -1,
    "process_group": -1,
}
ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
PR_SET_CHILD_SUBREAPER = 36
MESSAGE_MAX = 1 << 18
FILES_MAX = 64

USUAL_START = subprocess.Popen._execute_child
_PARAMETERS = inspect.signature(USUAL_START)


class Command(NamedTuple):
    """A call of ``python -m dynafast``, with the arguments that follow those words."""

    python: str
    arguments: list[str]
    variables: dict[str, str]
    directory: str
    searches_directory: bool

    @property
    def interpreter(self):
        """What a server must have in common with the command."""
        variables = sorted(item for item in self.variables.items() if item[0].startswith(READ_AT_START))
        return self.python, tuple(variables)

    @property
    def name(self):
        return self.arguments[0] if self.arguments else ""

    @property
    def starts_nodes(self):
        """Such a command gets a server of its own, as its first child."""
        has_workers = any(word.startswith("--workers") for word in self.arguments)
        return self.name in ("dev", "demo") or (self.name == "serve" and has_workers)


def parse(options):
    """Return the `Command` in the arguments of `Popen`, or None if it must start as usual."""
    if any(options[name] != value for name, value in USUAL_OPTIONS.items()):
        return None
    if not isinstance(options["args"], list | tuple):
        return None
    words = list(map(os.fsdecode, options["args"]))
    given = os.environ if options["env"] is None else options["env"]
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    if words[0] == "env":
        del words[0]
        while words and "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            variables[name] = value
    is_safe = words[1:2] == ["-P"]
    if is_safe:
        del words[1]
    # The simulator also runs in patched copies of the package.
    if words[1:3] != ["-m", "dynafast"] or words[3:4] == ["sim"]:
        return None
    if os.path.basename(variables.get("LD_PRELOAD", "")) not in FORKED_LIBRARIES:
        return None
    directory = os.path.abspath(options["cwd"] or ".")
    if not (os.path.isabs(words[0]) and os.path.isdir(directory)):
        return None
    return Command(words[0], words[3:], variables, directory, not (is_safe or "PYTHONSAFEPATH" in variables))


class Server(NamedTuple):
    """The way to a server, and the directory from which it has imported the package."""

    channel: socket.socket
    home: str

    def imports_as(self, command):
        """Whether the command imports the same files as this server, which never searches its directory.

        Modules in a directory that a test has made are there to see whether the command takes them.
        """
        if command.directory == self.home:
            return True
        if command.directory == CHECKOUT:
            return not command.searches_directory
        return not any(any(Path(command.directory).glob(pattern)) for pattern in ("*.py", "*/__init__.py"))


class Launcher:
    """Starts servers when they are first needed, and lets them fork. They end when their channels close."""

    def __init__(self):
        self._owner = os.getpid()
        self._lock = threading.Lock()
        self._servers = {}
        self._processes = []

    def install(self):
        def execute_child(*arguments):
            options = _PARAMETERS.bind(*arguments).arguments
            command = parse(options) if os.getpid() == self._owner else None
            if command is None or not self._fork(command, options):
                USUAL_START(*arguments)

        subprocess.Popen._execute_child = execute_child

    def close(self):
        subprocess.Popen._execute_child = USUAL_START
        for server in filter(None, self._servers.values()):
            server.channel.close()
        for process in self._processes:
            process.kill()
            process.wait()

    def adopt(self, interpreter, server):
        """Use this server for all commands of an interpreter."""
        for modules in (*MODULES.values(), OTHER_MODULES):
            self._servers[interpreter, modules] = server

    def _server_of(self, command):
        """Return the server for a command, or None if that Python cannot import the package."""
        modules = MODULES.get(command.name, OTHER_MODULES)
        key = (command.interpreter, modules)
        if key not in self._servers:
            near, far = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with far:
                words = [command.python, "-P", __file__, *modules.split()]
                quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
                self._processes.append(subprocess.Popen(words, stdin=far, env=command.variables, **quiet))
            if home := near.recv(MESSAGE_MAX):
                self._servers[key] = Server(near, os.fsdecode(home))
            else:
                near.close()
                self._servers[key] = None
        return self._servers[key]

    def _fork(self, command, options):
        """Do the work of `Popen._execute_child`, and return whether that was possible."""
        given = (options["p2cread"], options["c2pwrite"], options["errwrite"])
        files = {number: number if file == -1 else file for number, file in enumerate(given)}
        files |= {number: number for number in options["pass_fds"]}
        request = {
            "command": command,
            "numbers": list(files),
            "has_session": options["start_new_session"],
            "ignored": [number for number in ENDING_SIGNALS if signal.getsignal(number) == signal.SIG_IGN],
            "blocked": list(signal.pthread_sigmask(signal.SIG_BLOCK, ())),
            "umask": int(Path("/proc/self/status").read_text().partition("Umask:")[2].split()[0], 8),
        }
        with self._lock:
            server = self._server_of(command)
            if server is None or not server.imports_as(command):
                return False
            reading, writing = os.pipe()
            with open(reading, "rb") as response, _adopting_orphans():
                with open(writing, "wb"):
                    socket.send_fds(server.channel, [json.dumps(request).encode()], [writing, *files.values()])
                # The pipe ends once the new process is set up, and the one between it and the server is gone.
                pid = int(response.read())
        process = options["self"]
        process.pid = pid
        process._child_created = True
        pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        process._close_pipe_fds(*(options[name] for name in pipes))
        return True


@contextmanager
def _adopting_orphans():
    prctl = ctypes.CDLL(None).prctl
    assert prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)) == 0
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))


def serve(channel, home):
    """Fork a process for each request. This returns only in those processes, which are then set up."""
    while True:
        message, files, _, _ = socket.recv_fds(channel, MESSAGE_MAX, FILES_MAX)
        if not message:
            os._exit(0)
        if between := os.fork():
            os.waitpid(between, 0)
            _close(files)
            continue
        if os.fork():
            os._exit(0)

        channel.close()
        request = json.loads(message)
        command = Command(*request["command"])
        if request["has_session"]:
            os.setsid()
        if command.starts_nodes:
            near, channel = socket.socketpair(type=socket.SOCK_SEQPACKET)
            if os.fork() == 0:
                near.close()
                _close(files)
                continue
            channel.close()
            launcher = Launcher()
            launcher.adopt(command.interpreter, Server(_moved_up(near), home))
            launcher.install()
        _become(command, request, files)
        return


def _close(files):
    for file in files:
        os.close(file)


def _above_usual(file):
    """Move a descriptor to a number that no request asks for."""
    moved = fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, 512)
    os.close(file)
    return moved


def _moved_up(channel):
    return socket.socket(fileno=_above_usual(channel.detach()))


def _become(command, request, files):
    """Give this process what it would have inherited from the caller, and tell that its id."""
    response, *others = [_above_usual(file) for file in files]
    for file, number in zip(others, request["numbers"], strict=True):
        os.dup2(file, number)
    _close(others)
    sys.stdin = sys.__stdin__ = _reopened(sys.stdin, 0)
    sys.stdout = sys.__stdout__ = _reopened(sys.stdout, 1)
    sys.stderr = sys.__stderr__ = _reopened(sys.stderr, 2)
    sys.argv[1:] = command.arguments
    os.environ.clear()
    os.environ.update(command.variables)
    os.chdir(command.directory)
    os.umask(request["umask"])
    for number in ENDING_SIGNALS:
        usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, signal.SIG_IGN if number in request["ignored"] else usual)
    signal.pthread_sigmask(signal.SIG_SETMASK, request["blocked"])
    os.write(response, b"%d" % os.getpid())
    os.close(response)


def _reopened(stream, number):
    """Return a standard stream as Python makes it at its start."""
    is_unbuffered = stream.write_through
    raw = io.FileIO(number, "w" if number else "r", closefd=False)
    raw.name = stream.name
    if number == 0:
        buffer = io.BufferedReader(raw)
    elif is_unbuffered:
        buffer = raw
    else:
        buffer = io.BufferedWriter(raw)
    by_line = not is_unbuffered and (number == 2 or raw.isatty())
    reopened = io.TextIOWrapper(buffer, stream.encoding, stream.errors, "\n", by_line, is_unbuffered)
    reopened.mode = stream.mode
    return reopened


def main():
    for number in ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    channel = socket.socket(fileno=os.dup(0))
    os.dup2(1, 0)
    importlib.import_module("dynafast.cli.main")
    for name in sys.argv[1:]:
        # A Python without nodes, or without an extra, lacks some of them.
        with suppress(ImportError):
            importlib.import_module(f"dynafast.{name}")
    gc.collect()
    gc.freeze()
    home = str(Path(sys.modules["dynafast"].__file__).parents[1])
    channel.send(os.fsencode(home))
    serve(channel, home)
    runpy.run_module("dynafast", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
