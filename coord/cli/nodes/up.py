"""`coord up`: runs a local cluster in the foreground."""

import asyncio
import contextlib
import signal
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import attrs
import click

from coord import aio
from coord.cli.nodes.console_process import PORT_OFFSET, ConsoleProcess, check_installed
from coord.cli.nodes.member_access import NOT_LET_IN, access_to_members
from coord.cli.nodes.node_options import tls_options, tuning_options
from coord.cli.nodes.processes import NodePlan, NodeProcesses, node_config, plan_nodes
from coord.cli.nodes.ready_file import ready_text, write_ready_file
from coord.cli.settings import ConfigurableCommand, sources
from coord.client.concurrency.tasks import first_of
from coord.client.config.credentials import Access
from coord.errors import CoordError, Misuse, Refused, Unavailable
from coord.node.server.free_port import is_free
from coord.process.echo import Echo, end_if_unread
from coord.process.exit_codes import ExitCode

POLL_S = 0.5  # interval at which the leader in the ready file is checked
RESTART_S = 0.5  # pause before a restart, so that a permanent fault does not cause a busy loop
ATTEMPT_MS = 2_000.0
NODES_MAX = 9


@click.command(name="up", cls=ConfigurableCommand)
@click.option(
    "--nodes", "count", type=click.IntRange(1, NODES_MAX), default=3, show_default=True,
    help="Number of members.",
)  # fmt: skip
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Folder with one subfolder per member; kept when the cluster stops.",
)
@click.option(
    "--base-port", type=click.IntRange(1, 65000), default=7400, show_default=True,
    help="Node i (starting at 1) listens on BASE + 10 i + 1 for peers and BASE + 10 i + 2 for "
"clients.",
)  # fmt: skip
@click.option(
    "--ready-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="JSON file to write once the cluster is ready, with its nodes and leader.",
)
@click.option("--http", is_flag=True, help="Node i serves health and metrics on BASE + 10 i + 4.")
@click.option("--etcd", is_flag=True, help="Node i serves the etcd API on BASE + 10 i + 3.")
@click.option("--console", is_flag=True, help="Serve the web console for jobs on BASE + 80.")
@click.option("--restart", is_flag=True, help="Restart nodes that exit unexpectedly.")
@click.option("--throwaway", is_flag=True, hidden=True, help="Start at revision 1, for tests.")
@tls_options
@tuning_options
def up(
    count: int,
    data_dir: Path,
    base_port: int,
    ready_file: Path | None,
    http: bool,
    etcd: bool,
    console: bool,
    restart: bool,
    throwaway: bool,
    **tuning: Any,
) -> int:
    """Run a local cluster, one process per member, until SIGTERM or Ctrl-C.

    A node that exits unexpectedly is reported, and restarted only with --restart.

    The ready file contains {"nodes": [{"name", "pid", "client", "peer"}], "leader": name}. --http
    adds "http" to each node, and --etcd adds "etcd". --console adds "console", the console's URL.
    The file is replaced whenever a PID or the leader changes, and removed when the cluster stops.

    \b
    Example:
        coord up --nodes 3 --data-dir /tmp/coord-data --base-port 7400 --ready-file /tmp/ready
        coord up --nodes 1 --data-dir /tmp/coord-data --console
        coord --help            # how to use it from another terminal
    """
    if not __debug__:
        raise Misuse("coord uses assertions as safety checks; run without python -O")
    if console:
        check_installed()
    tuning["from_clock"] = not throwaway  # so that it repeats no job ID of a deleted cluster
    plans = plan_nodes(count, data_dir, base_port, http=http, etcd=etcd)
    # Report a fault that affects all nodes once, before any of them starts.
    configs = [node_config(plan, plans, tuning) for plan in plans]
    plans = tuple(
        attrs.evolve(plan, peer=config.advertise_peer, client=config.advertise_client)
        for plan, config in zip(plans, configs, strict=True)
    )
    # Otherwise, clients would reach the nodes of another cluster on these ports.
    page = f"127.0.0.1:{base_port + PORT_OFFSET}" if console else ""
    refuse_taken_ports(plans, *([f"http://{page}"] if page else ()))
    if setting_sources := sources():
        click.echo(f"coord: settings from {setting_sources}", err=True)
    cluster = _Cluster(plans, tuning, ready_file, restart, access_to_members(configs[0]), page)
    code = asyncio.run(cluster.run())
    end_if_unread(code)
    return code


class _Cluster:
    """Starts the nodes, follows the leader, and stops all nodes at the end."""

    def __init__(
        self,
        plans: tuple[NodePlan, ...],
        tuning: dict[str, object],
        ready_file: Path | None,
        restart: bool,
        access: Access,
        page: str,
    ) -> None:
        clients = ",".join(plan.client for plan in plans)
        self._plans = plans
        self._echo = Echo()
        self._access = access
        self._console = ConsoleProcess(clients, page, access=access) if page else None
        self._ready_file = ready_file
        self._restart = restart
        self._processes = NodeProcesses(plans, tuning, self._node_died)
        self._leader = ""
        self._written = ""
        self._stopping = asyncio.Event()
        self._failed = False
        self._restarts: set[asyncio.Task[None]] = set()
        self._helping: asyncio.Task[None] | None = None

    async def run(self) -> int:
        """Return the exit code after a signal, or when no node is left."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stopping.set)
        if self._ready_file is not None:
            self._ready_file.unlink(missing_ok=True)
        for plan in self._plans:
            await self._processes.start(plan)
        try:
            await first_of(self._follow_leader(), self._stopping.wait())
        finally:
            if self._helping is not None:
                self._helping.cancel()
                await asyncio.gather(self._helping, return_exceptions=True)
            if self._console is not None:
                await self._console.stop()
            await self._processes.stop()
            if self._ready_file is not None:
                self._ready_file.unlink(missing_ok=True)
            self._echo.finish()
        return ExitCode.NOT_DONE if self._failed else ExitCode.OK

    def _print(self, text: str) -> None:
        """Write a line, without waiting for a reader."""
        self._echo.write(f"coord: {text}\n".encode(errors="backslashreplace"))

    async def _follow_leader(self) -> None:
        """Keep the ready file up to date by asking for the leader regularly, until the end."""
        addresses = [plan.client for plan in self._plans]
        async with aio.connect(addresses, timeout=ATTEMPT_MS / 1000, **self._access) as client:
            while True:
                leader = ""
                # Without a leader, the file stays unchanged.
                with contextlib.suppress(CoordError):
                    try:
                        leader = await self._who_leads(client)
                    except Refused as error:
                        if error.code not in NOT_LET_IN:
                            raise
                        leader = await self._who_greets(addresses)
                if leader and not self._leader:
                    await self._start_console()  # before its address is published
                self._take_leader(leader)
                if self._leader and self._ready_file is None:
                    break  # nothing else tells of later leaders
                await asyncio.sleep(POLL_S if self._leader else POLL_S / 10)
        await self._stopping.wait()

    async def _start_console(self) -> None:
        if self._console is None:
            return
        await self._console.start()
        self._helping = asyncio.create_task(self._supervise_console(self._console))

    async def _supervise_console(self, console: ConsoleProcess) -> None:
        """Report unexpected exits of the console, and restart it if requested."""
        while True:
            self._print(f"the console exited unexpectedly: {_how(await console.ended())}")
            if not self._restart:
                return
            await asyncio.sleep(RESTART_S)
            await console.start()

    async def _who_leads(self, client: aio.Client) -> str:
        if not self._leader:
            # A linearizable read is answered only if there is a leader.
            await client.get("coord/up", count_only=True)
        status = await client.status()
        names = {member.node: member.name for member in status.members}
        return names.get(status.leader, "")

    async def _who_greets(self, addresses: list[str]) -> str:
        """Find the leader of a cluster that requires log-ins: the greeting names it without one."""
        async with aio.connect(addresses, timeout=ATTEMPT_MS / 1000, **self._access) as client:
            with contextlib.suppress(Refused):
                await client.status()
            return client.leader

    def _take_leader(self, leader: str) -> None:
        if not leader:
            return
        first = not self._leader
        self._leader = leader
        self._write_ready_file()
        if first:
            clients = ",".join(plan.client for plan in self._plans)
            self._print(f"{leader} leads; clients use {clients}")
            if self._console is not None:
                self._print(f"console at {self._console.address}")

    def _write_ready_file(self) -> None:
        if self._ready_file is None or not self._leader:
            return
        nodes = [(plan, self._processes.pid(plan.name)) for plan in self._plans]
        console = "" if self._console is None else self._console.address
        text = ready_text(nodes, self._leader, console)
        if text == self._written:
            return
        try:
            write_ready_file(self._ready_file, text)
        except OSError as error:
            # Otherwise, programs would wait for the file forever.
            self._print(f"ready file: {error}")
            self._fail()
        self._written = text

    def _node_died(self, plan: NodePlan, status: int) -> None:
        self._print(f"{plan.name} exited unexpectedly: {_how(status)}")
        restarts = self._restart and status != ExitCode.MISUSE  # that one needs a repair first
        is_last = not self._processes.running_count and not self._restarts
        if not self._leader or (is_last and not restarts):
            # Before the first leader, an exit means a faulty setup: a port in use, a damaged
            # folder.
            self._fail()
            return
        self._write_ready_file()
        if restarts:
            task = asyncio.create_task(self._start_again(plan))
            self._restarts.add(task)
            task.add_done_callback(self._restarts.discard)

    def _fail(self) -> None:
        self._failed = True
        self._stopping.set()

    async def _start_again(self, plan: NodePlan) -> None:
        await asyncio.sleep(RESTART_S)
        await self._processes.start(plan)
        self._write_ready_file()


def _how(status: int) -> str:
    return f"signal {-status}" if status < 0 else f"exit code {status}"


def refuse_taken_ports(plans: Iterable[NodePlan], *others: str) -> None:
    """Bind every address briefly.

    Raises:
        Unavailable: some are in use; the message names all of them.
    """
    addresses = [
        address
        for plan in plans
        for address in (plan.peer, plan.client, plan.etcd, plan.http)
        if address
    ]
    addresses += others
    taken = [address for address in addresses if not _is_free(address)]
    if taken:
        raise Unavailable(f"already in use: {', '.join(taken)}; choose another --base-port")


def _is_free(address: str) -> bool:
    host, _, port = address.partition("://")[2].rpartition(":")
    return is_free(host, int(port))
