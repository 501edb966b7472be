"""Runs the demo on a real cluster of processes on this machine, and cleans up afterwards."""

import select
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import click
import trio

from dynafast import AsyncClient
from dynafast.demo.corpus import Corpus
from dynafast.demo.paced import run_paced_load
from dynafast.demo.report import describe, open_teller, show_report
from dynafast.demo.sessions import write_on_both_sides
from dynafast.demo.steps import Client, Outcome, Run, Teller
from dynafast.errors import DynafastError, RequestError
from dynafast.protocol import GONE
from dynafast.system.children import python_command
from dynafast.testing import Cluster, ClusterError, Node

REPLICAS, QUORUM = 3, 2  # N, and R = W
REQUEST_TIMEOUT_S = 15.0  # long, since all nodes and the client share the cores of one machine
PATIENCE_S = 60.0  # for a leave to be accepted, and again for the leaving node to hand over its data
PAUSE_S = 0.2  # between two tries
PAGE_S = 20.0  # for the live page to be ready

Connect = Callable[[Sequence[str]], AbstractAsyncContextManager[Client]]


def connect_client(addresses: Sequence[str]) -> AbstractAsyncContextManager[Client]:
    """Return a client of the cluster at *addresses*."""
    return AsyncClient(addresses, timeout=REQUEST_TIMEOUT_S)


class RealChanges:
    """Changes a cluster of processes: lets a node join, kills one and starts it again, lets one leave."""

    def __init__(self, cluster: Cluster, teller: Teller) -> None:
        self._cluster, self._teller = cluster, teller
        self.victim: Node = cluster.nodes[len(cluster.nodes) // 2]
        self.leaver: Node = cluster.nodes[-1]
        self.joiner: Node | None = None
        self._accepted = False

    def grow(self) -> None:
        """Start the process of one more node."""
        self.joiner = self._cluster.launch_node()
        self._teller.say(f"started {self.joiner.name}, which is joining")

    def kill(self, in_flight: int) -> None:
        """Kill the node in the middle."""
        self.victim.kill()
        self._teller.say(f"killed {self.victim.name} (SIGKILL) with {in_flight} requests in flight")

    def restart(self) -> None:
        """Start the killed node again, if it does not run."""
        if not self.victim.running:
            self.victim.launch()
            self._teller.say(f"restarted {self.victim.name}")

    async def shrink(self) -> None:
        """Ask the last of the original nodes to leave, until the cluster accepts it.

        A cluster refuses a change while another one is under way. Raises `ClusterError` if it refuses for too long.
        """
        refused: DynafastError | None = None
        with trio.move_on_after(PATIENCE_S):
            while True:
                try:
                    await trio.to_thread.run_sync(self._ask_to_leave)
                except RequestError as error:
                    refused = error
                else:
                    self._accepted = True
                    self._teller.say(f"told {self.leaver.name} to leave")
                    return
                await trio.sleep(PAUSE_S)
        raise ClusterError(f"{self.leaver.name} could not leave within {PATIENCE_S:.0f} s: {refused}")

    def _ask_to_leave(self) -> None:
        with self._cluster.client(timeout=REQUEST_TIMEOUT_S) as client:
            client.leave(self.leaver.name)

    def finish(self) -> None:
        """Wait until all changes are done and all replicas agree. Raises `ClusterError` if that takes too long."""
        for node in (self.victim, self.joiner):
            if node is not None:
                node.await_ready()
        status = self.leaver.wait(PATIENCE_S) if self._accepted else 0
        if status:
            raise ClusterError(f"{self.leaver.name} left with status {status}")
        self._teller.say(f"{self.leaver.name} has handed over and left")
        self._cluster.wait_until_up()
        check = self._cluster.wait_until_clean()
        self._teller.say(f"check is clean: all replicas of {check['partitions']} partitions agree, no hints pending")


def run_demo(
    corpus: Corpus,
    *,
    nodes: int,
    keep: bool,
    connect: Connect = connect_client,
    read_file: Callable[[Path], bytes] = Path.read_bytes,
) -> Outcome:
    """Run the demo and print everything but the last line. All processes have ended afterwards.

    Args:
        corpus: the files to store.
        nodes: the number of nodes at the start.
        keep: whether to leave the cluster and its page up until Ctrl-C.
        connect: returns a client for the nodes at some addresses.
        read_file: returns the content of a file.

    Raises:
        ClusterError: the cluster could not be started, or did not complete a change in time.
        KeyboardInterrupt: Ctrl-C was pressed. Processes and folders are cleaned up in this case too.
    """
    cluster = Cluster(nodes, replicas=REPLICAS, r=QUORUM, w=QUORUM)
    with ExitStack() as stack:
        with open_teller() as teller:
            teller.say(describe(corpus))
            stack.enter_context(cluster)
            teller.say(f"{nodes} nodes with data in {cluster.folder}; N={REPLICAS} R={QUORUM} W={QUORUM}")
            page = stack.enter_context(open_page(cluster))
            teller.say(f"watch it at {page}" if page else "no dashboard: run dynafast web to see what is missing")
            changes = RealChanges(cluster, teller)
            run = Run(corpus, changes=changes, read_file=read_file, teller=teller)
            _run_connected(run.run, lambda: connect(cluster.addresses))
            changes.finish()
            _run_connected(run.read_again, lambda: connect(cluster.addresses))
            members = members_of(cluster)
            if run.outcome.ok:
                write_on_both_sides(cluster, teller, run.outcome)
            verdict = run_paced_load(cluster, teller, run.outcome) if run.outcome.ok else []
        remarks = {changes.victim.name: "killed"}
        if changes.joiner is not None:
            remarks[changes.joiner.name] = "joined"
        show_report(run.outcome, run.stages, members, remarks)
        for line in verdict:
            click.echo(f"demo: {line}")
        if keep:
            where = next(node.address for node in cluster.nodes if node.running)
            click.echo(f"demo: the cluster stays up at {where} until Ctrl-C; {page or 'no dashboard'}")
            with suppress(KeyboardInterrupt):
                signal.pause()
    return run.outcome


@contextmanager
def open_page(cluster: Cluster) -> Iterator[str | None]:
    """Serve the live page of *cluster*. The result is its address, or None if the packages for it are missing."""
    at = [part for address in cluster.addresses for part in ("--at", address)]
    process = subprocess.Popen(  # noqa: S603 - a fixed program
        [*python_command("dynafast"), "web", *at, "--listen", "127.0.0.1:0"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,  # Ctrl-C reaches only the demo
    )
    cluster.tell_reaper(f"+{process.pid}\n")
    with process:
        try:
            ready = process.stdout is not None and select.select([process.stdout], [], [], PAGE_S)[0]
            line = process.stdout.readline().decode() if ready and process.stdout is not None else ""
            yield line.removeprefix("ready ").strip() or None
        finally:
            process.kill()
    cluster.tell_reaper(f"-{process.pid}\n")


def members_of(cluster: Cluster) -> Sequence[Mapping[str, Any]]:
    """Return the figures of each running node, from that node itself: what others know of it can be a second old."""
    with cluster.client(timeout=REQUEST_TIMEOUT_S) as client:
        return [
            next(member for member in client.status(at=node.address)["members"] if _is(member, node))
            for node in cluster.nodes
            if node.running
        ]


def _is(member: Mapping[str, Any], node: Node) -> bool:
    return member["name"] == node.name and member["status"] not in GONE


def _run_connected(
    main: Callable[[Client], Awaitable[None]], connect: Callable[[], AbstractAsyncContextManager[Client]]
) -> None:
    """Run *main* with a new client, in a trio loop of its own."""

    async def connected() -> None:
        async with connect() as client:
            await main(client)

    try:
        # Ctrl-C is raised at checkpoints only: trio would complain about it at other places.
        trio.run(connected, restrict_keyboard_interrupt_to_checkpoints=True)
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt) is not None:  # raised in a task, and so wrapped by the nursery
            raise KeyboardInterrupt from None
        if (failed := group.subgroup(DynafastError)) is not None:
            raise _first(failed) from None
        raise


def _first(group: BaseExceptionGroup[DynafastError]) -> DynafastError:
    error = group.exceptions[0]
    return _first(error) if isinstance(error, BaseExceptionGroup) else error
