"""A node that runs as a child of this process, and ends with it however this process ends."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dynafast.config import load
from dynafast.errors import ConfigError, DynafastError, WorkerFailedError
from dynafast.net.roster import refuse_workers_folder
from dynafast.net.supervisor import COMMAND, FAILED, USAGE
from dynafast.system.node_python import require_nodes

FEED = "1h"  # for DynamoDB Streams. Their publisher needs little history, and can do without


@contextmanager
def child_node(data: Path) -> Iterator[str]:
    """Run a node with the directory *data* on a free loopback port, and yield its address.

    If the node ends by itself, this process gets SIGTERM.

    Raises:
        DynafastError: the node did not start, or ended by itself.
    """
    require_nodes("--data")
    settings = load({"data": str(data), "listen": "127.0.0.1:0", "feed": FEED}, environ={})
    refuse_workers_folder(settings.node.data)
    with subprocess.Popen(  # noqa: S603 - the command of dynafast
        [*COMMAND, "node"],
        stdin=subprocess.PIPE,  # a worker ends when this closes, as it does at the end of the `with` statement
        stdout=subprocess.PIPE,
        text=True,
        env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
        start_new_session=True,  # Ctrl-C reaches only the parent, which finishes its requests first
    ) as process:
        print(settings.to_json(), file=process.stdin, flush=True)
        assert process.stdout is not None
        for line in process.stdout:
            word, _, rest = line.partition(" ")
            if word == "ready":
                break
            if word == FAILED:
                raise (ConfigError if process.wait() == USAGE else DynafastError)(json.loads(rest)["message"])
        else:
            raise WorkerFailedError(f"the node exited with status {process.wait()} before it was ready")
        done = threading.Event()
        threading.Thread(target=_end_with, args=(process, done), daemon=True).start()
        try:
            yield rest.split()[1]
        finally:
            done.set()
        if process.returncode is not None:
            raise WorkerFailedError(f"the node exited with status {process.returncode}: see its log above")


def _end_with(process: subprocess.Popen[str], done: threading.Event) -> None:
    process.wait()
    if not done.is_set():
        os.kill(os.getpid(), signal.SIGTERM)
