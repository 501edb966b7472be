"""A server goes on if its log cannot be written or is not read, and its last lines get out."""

import errno
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from dynafast import Client
from dynafast.protocol.address import parse_address
from dynafast.system import log_queue
from dynafast.system.children import python_command
from dynafast.system.log_queue import LogQueue
from tests.cluster.load import eventually

PATIENCE_S = 60.0
PREAMBLE = """
import os, sys, structlog
from dynafast.system import log_queue
from dynafast.net.logs import configure_logging
configure_logging()
log = structlog.get_logger()
"""


def fill(fd: int) -> None:
    """Leave no space in a pipe, as a collector that hangs does in the course of time."""
    os.set_blocking(fd, False)
    for size in (4096, 1):
        with suppress(BlockingIOError):
            while True:
                os.write(fd, b"\n" * size)
    os.set_blocking(fd, True)


@contextmanager
def full_pipe() -> Iterator[tuple[int, int]]:
    reads, writes = os.pipe()
    try:
        fill(writes)
        yield reads, writes
    finally:
        os.close(reads)
        os.close(writes)


def read_until(fd: int, end: bytes) -> list[str]:
    data = b""
    while not data.endswith(end):
        data += os.read(fd, 65536)
    return [line for line in data.decode().splitlines() if line]


def test_lines_that_cannot_be_written_are_counted_and_a_torn_one_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    written, takes, write = bytearray(), iter([99, 2, 0, 0, 99, 99]), os.write

    def write_to_full_disk(fd: int, data: bytes) -> int:
        if fd != -7:
            return write(fd, data)
        if not (taken := data[: next(takes)]):
            raise OSError(errno.ENOSPC, "No space left on device")
        written.extend(taken)
        return len(taken)

    monkeypatch.setattr(os, "write", write_to_full_disk)
    log = LogQueue(-7)
    for line in (b"one\n", b"two\n", b"three\n", b"four\n", b"five\n"):
        log.write(line)
    assert log.drain(PATIENCE_S)
    assert (written, log.lost) == (b"one\ntw\nevent=log.lost lines=2\nfour\nfive\n", 2)


@pytest.mark.parametrize("blocking", [True, False])
@pytest.mark.parametrize("count", [100, 5000], ids=["fits", "overflows"])
def test_a_stalled_reader_gets_the_newest_lines_and_the_number_of_the_others(
    monkeypatch: pytest.MonkeyPatch, count: int, *, blocking: bool
) -> None:
    monkeypatch.setattr(log_queue, "QUEUE_MAX", 100 * len("0000\n"))
    lines = [f"{number:04}" for number in range(count)]
    with full_pipe() as (reads, writes):
        os.set_blocking(writes, blocking)
        log = LogQueue(writes)
        for line in lines:
            log.write(f"{line}\n".encode())
        read = read_until(reads, f"{lines[-1]}\n".encode())
    kept = [line for line in read if line.isdigit()]
    reported = sum(int(line.removeprefix("event=log.lost lines=")) for line in read if not line.isdigit())
    assert kept[-100:] == lines[-100:]
    assert len(kept) <= 101
    assert log.lost == reported == count - len(kept)


def run(program: str, stderr: int, stdout: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, "-c", PREAMBLE + program], stdout=stdout, stderr=stderr)


def test_a_process_that_crashes_waits_for_a_late_reader() -> None:
    program = f"log_queue.EXIT_S = {PATIENCE_S}; log.info('first'); log.info('last'); print(flush=True); 1 / 0"
    with full_pipe() as (reads, writes), run(program, writes) as process:
        assert process.stdout.readline() == b"\n"
        first, last, traceback, *_ = read_until(reads, b"division by zero\n")
    assert (first[-11:], last[-10:], traceback[:9]) == ("event=first", "event=last", "Traceback")


def test_a_process_exits_although_nobody_reads_its_stderr_and_stdout() -> None:
    program = "log_queue.EXIT_S = 0.1; log.info('x'); print('ready', flush=True); sys.exit('failed')"
    with full_pipe() as (_, writes), run(program, writes, writes) as process:
        try:
            assert process.wait(PATIENCE_S) == 1
        finally:
            process.kill()


def test_a_line_survives_sigkill_and_repeats_no_token() -> None:
    program = "log_queue.WAIT_S = 60; log.info('x', error='eyJhbGciOi.a-b.c', more=1); os.kill(os.getpid(), 9)"
    with run(program, subprocess.PIPE) as process:
        assert process.communicate()[1].endswith(b" event=x error=[token] more=1\n")


@contextmanager
def serving(*words: str, stderr: int) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Run a server, and yield it with its address."""
    command = [*python_command("dynafast"), *words, "--listen=127.0.0.1:0"]
    with (
        ThreadPoolExecutor(1) as pool,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True) as process,
    ):
        try:
            addresses = (found[0] for line in process.stdout if (found := re.search(r"127\.0\.0\.1:\d+", line)))
            yield process, pool.submit(next, addresses).result(PATIENCE_S)
        finally:
            process.kill()


def test_servers_whose_log_is_not_read_serve_and_stop(tmp_path: Path) -> None:
    with (
        full_pipe() as (_, writes),
        serving("serve", f"--data={tmp_path}/node", "--partitions=8", stderr=writes) as (node, address),
        serving("web", f"--at={address}", stderr=writes) as (web, web_address),
    ):
        for request, status in ((b"no HTTP, which uvicorn logs", b"400"), (b"GET /ready HTTP/1.0", b"200")):
            with socket.create_connection(parse_address(web_address), PATIENCE_S) as browser:
                browser.sendall(request + b"\r\n\r\n")
                assert browser.recv(100).split()[1] == status
        with Client([address], timeout=PATIENCE_S) as client:
            client.put("cart", "tea")
            assert client.status()["log_lines_lost"] == 0
        for process in (web, node):
            process.send_signal(signal.SIGTERM)
        assert (web.wait(PATIENCE_S), node.wait(PATIENCE_S)) == (0, 0)


def test_status_counts_the_lines_that_a_node_has_lost(tmp_path: Path) -> None:
    words = ["serve", f"--data={tmp_path}/node", "--partitions=8"]
    with serving(*words, stderr=subprocess.DEVNULL) as (node, _):
        node.terminate()
        node.wait(PATIENCE_S)
    with open("/dev/full", "wb") as full, serving(*words, stderr=full.fileno()) as (_, at), Client([at]) as client:
        eventually(lambda: client.status()["log_lines_lost"] > 0, "the line store.opened is counted")


def test_the_log_outlives_a_redirected_stderr() -> None:
    program = """
import contextlib, io, structlog
from dynafast.net.logs import configure_logging
log = structlog.get_logger()
with io.StringIO() as redirected, contextlib.redirect_stderr(redirected):
    configure_logging()
    log.info("first")
    assert "event=first" in redirected.getvalue()
log.info("second")
"""
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "event=second" in done.stderr
