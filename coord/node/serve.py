"""Runs a node as a process, with sockets, disk, signals and the loop's thread.

The first TERM or INT hands over leadership and exits within one to two seconds. So does a failed
disk or a damaged folder. A second signal ends the process at once. Acknowledged writes are safe in
any case.
"""

import gc
import os
import random
import signal
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from types import FrameType
from typing import NoReturn

from coord.config import NodeConfig
from coord.errors import CoordError, Corruption, ErrorCode, Misuse
from coord.node.data_folder.folder import Folder
from coord.node.data_folder.repairs import exit_error
from coord.node.data_folder.rescue import ALWAYS_RESCUED_BYTES, Rescue
from coord.node.driver import Node
from coord.node.membership.bootstrap import Bootstrap, JoinOptions
from coord.node.memory_plan import MemoryPlan
from coord.node.refusals import rejection
from coord.node.server.affinity import Affinity
from coord.node.server.exit_notice import send_exit_notice
from coord.node.server.exposure import exposure, with_users, without_users
from coord.node.server.links import Links, links_of
from coord.node.server.logging import echo, make_log, report_to
from coord.node.server.polling import Polling
from coord.node.server.resources import Resources
from coord.node.server.round_trips import RoundTrips
from coord.node.server.survivors import others_have_quorum
from coord.node.settings import NodeSettings
from coord.process.clock import SystemClock, unix_ms
from coord.process.file_sync import NO_SYNC_WARNING
from coord.process.memory_limits import memory_limit_bytes
from coord.process.usage import cpu_wait_ms
from coord.protocol import limits
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.parts import DamagedPart
from coord.raft.messages import SnapshotMeta
from coord.store.mvcc.packer import PackingSettings
from coord.transport.base import Refusal
from coord.transport.choice import chosen_transport, open_node_transport
from coord.transport.zmtp import raise_file_limit
from coord.wal.disk import RealDisk
from coord.wal.identity import Identity
from coord.wal.log import LogSettings
from coord.wal.origin import Origin
from coord.wal.scratch_file import ScratchFile
from coord.wal.spool import SPOOL_NAME, Spool
from coord.wal.threaded import ThreadedStorage, exit_at_once, open_storage
lazy from coord.node.server.monitoring import NodeHttp

_LEAVE_MS = 1500.0  # time for handing over leadership and sending answers
# Members contact each other every second, and reconnect within half a second.
_LISTEN_MS = 2_000.0
_REFUSALS_MAX = 100  # maximum number of refusals waiting to be logged
# The log thread needs the interpreter lock after each sync. A busy loop releases it often, but so
# briefly that with the default switch interval of 5 ms, the thread had to wait for up to 600 ms.
_SWITCH_S = 50e-6
_OWN_FILES = 64  # descriptors that callers may not take: the log and outgoing links need them
_PART_FILES_SHARE = 8  # and one in so many, for part files
_STALL_MS = 30.0  # longer loop iterations are logged


class _Stop:
    """Counts the signals to stop."""

    def __init__(self) -> None:
        self.asked = 0
        self._wake: Callable[[], None] = lambda: None

    def install(self, wake: Callable[[], None]) -> None:
        """Handle TERM and INT from now on."""
        self._wake = wake
        signal.signal(signal.SIGTERM, self._on_signal)
        signal.signal(signal.SIGINT, self._on_signal)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        self.asked += 1
        if self.asked > 1:
            os._exit(128 + number)
        self._wake()


def _disk_reserve_bytes(config: NodeConfig) -> int:
    """Return the configured reserve, raised to the minimum unless it is turned off."""
    if config.disk_reserve_bytes == 0:
        return 0
    return max(config.disk_reserve_bytes, limits.DISK_RESERVE_BYTES_MIN)


def settings_from(config: NodeConfig) -> NodeSettings:
    """Convert the checked configuration; Folder.identify adds the rest."""
    return NodeSettings(
        cluster=ClusterId(0),
        node=NodeId(0),
        name=config.name,
        client_address=config.advertise_client,
        peer_address=config.advertise_peer,
        told_addresses=tuple(config.initial_cluster.values()),
        token=config.cluster_token,
        joins_need_approval=not config.peer_tls.requires_certificates,
        members={},
        tick_ms=config.tick_ms,
        heartbeat_ticks=config.heartbeat_ticks,
        election_ticks=config.election_ticks,
        history_revisions=config.history_revisions,
        history_bytes=config.history_bytes,
        snapshot_log_bytes=config.snapshot_log_bytes,
        log_bytes_in_memory=config.log_bytes_in_memory,
        disk_reserve_bytes=_disk_reserve_bytes(config),
        snapshot_replay_ms=config.snapshot_replay_ms,
        packing=PackingSettings(config.unpacked_keys),
        feature_level=config.feature_level,
    )


def serve(
    config: NodeConfig,
    on_ready: Callable[[], None] | None = None,
    etcd_urls: Callable[[], tuple[str, ...]] = tuple,
) -> int:
    """Run one node until TERM or INT; blocks.

    Args:
        config: checked settings.
        on_ready: called once, when this node knows a leader and has applied an entry of its term.
        etcd_urls: returns where clients of etcd reach the gateways beside this node.

    Returns:
        The exit code: 0 after a clean stop.

    Raises:
        TransportError: an address is in use or invalid.
        Corruption: the data folder is damaged; the message says where, and what helps.
        Misuse: the data folder cannot be written or belongs to another member, the cluster
            refuses this one, or a port is open without login; the message says what to do.
        Unavailable: another process uses the data folder, or its disk is full.
    """
    assert __debug__, "coord relies on its assertions; do not run it under python -O"
    links = links_of(config)
    if not config.listen_http:
        return _Process(config, links, None).run(on_ready, etcd_urls)
    http = NodeHttp(config.listen_http, links.client.tls)
    try:
        return _Process(config, links, http).run(on_ready, etcd_urls)
    finally:
        http.close()


class _Process:
    """The life of one member's process: take the folder, join, serve, leave."""

    def __init__(self, config: NodeConfig, links: Links, http: NodeHttp | None) -> None:
        """Lock the folder, and open the two ports."""
        self._config = config
        self._links = links
        self._http = http
        files_max = raise_file_limit()
        self._clock = SystemClock()
        self._draw = random.SystemRandom().randint
        self._log = make_log(config.name, config.log_level, config.log_format)
        report = self._report = report_to(self._log, self._clock)
        for warning in exposure(config):
            self._log.warning(warning)
        if config.unsafe_no_fsync:
            self._log.warning(f"--unsafe-no-fsync: {NO_SYNC_WARNING}")
        if _disk_reserve_bytes(config) != config.disk_reserve_bytes:
            self._log.warning(
                f"--disk-reserve-bytes {config.disk_reserve_bytes} is too small to recover from a "
                f"full disk; using the minimum, {limits.DISK_RESERVE_BYTES_MIN}, instead"
            )
        self._affinity = Affinity(lambda why: report("runs on any processor", {"reason": str(why)}))
        self._refusals: deque[Refusal] = deque(maxlen=_REFUSALS_MAX)
        self._round_trips = RoundTrips()
        self._failure: BaseException | None = None  # the first one of the storage
        self._is_store_whole = True
        self._refusal = ""  # why this member must not serve with its settings
        # The folder before the ports: for a second start of a member, its error says more.
        try:
            self._disk = RealDisk(str(config.data_dir), syncs=not config.unsafe_no_fsync)
            self._rescue = Rescue(config.data_dir)
            self._folder = _take_folder(config, self._disk)
        except (Corruption, OSError) as error:
            is_alone = len(config.initial_cluster) < 2 and not config.join
            raise exit_error(config, error, is_alone) from error
        self._transport = open_node_transport(
            config.listen_peer,
            config.listen_client,
            peer_settings=links.peer,
            client_settings=links.client,
            on_refused=self._refusals.append,
            on_round_trip=self._round_trips.record,
        )
        if files_max > 0:
            own_files = _OWN_FILES + files_max // _PART_FILES_SHARE
            self._transport.limit_files(max(files_max - own_files, files_max // 2))
        self._stop = _Stop()
        self._stop.install(self._transport.poller.wake)

    def run(
        self, on_ready: Callable[[], None] | None, etcd_urls: Callable[[], tuple[str, ...]]
    ) -> int:
        """See serve."""
        with closing(self._disk), closing(self._transport):
            origin = self._folder.origin if self._folder.belongs else self._arrive()
            if origin is None:
                return 0
            try:
                if not self._folder.belongs:
                    self._folder.join(origin)
                node, storage = self._open()
            except (Corruption, OSError) as error:
                members = self._folder.identify(settings_from(self._config)).members
                addresses = {member: address for member, (_, address) in members.items()}
                raise self._announce(error, addresses) from error
            node.etcd_urls = etcd_urls
            try:
                self._loop(node, on_ready)
                if node.departure:
                    self._folder.end(node.departure)
                self._hand_over(node)
            except (Corruption, OSError) as error:  # of a snapshot or a part that was being read
                self._fail(error)
            if self._failure is None or isinstance(self._failure, Corruption):
                node.backups.close()
                storage.close()
            if self._failure is not None:
                self._end_failed(node, self._failure)
        self._report("stopped", {"applied_index": node.applied_index})
        if reason := node.departure or self._refusal:
            raise Misuse(reason)
        return 0

    # --- starting ---------------------------------------------------------------------------

    def _arrive(self) -> Origin | None:
        """Wait until this member belongs to a cluster; None if it was stopped before that."""
        config = self._config
        clock = self._clock
        transport = self._transport
        is_quick = config.at_once or config.listen_peer.startswith("ipc:")
        newcomer = JoinOptions(
            name=config.name,
            address=config.advertise_peer,
            token=config.cluster_token,
            first_members=config.initial_cluster,
            join=config.join,
            is_observer=config.learner,
            listen_ms=0.0 if is_quick else _LISTEN_MS,
            unix_ms=unix_ms(),
            starts_from_clock=config.from_clock or not config.at_once,
        )
        origin = self._folder.origin
        bootstrap = Bootstrap(newcomer, origin, transport.peers, clock, self._draw, self._report)
        while bootstrap.origin is None and not self._stop.asked:
            if bootstrap.refusal:
                raise Misuse(bootstrap.refusal)
            transport.poller.wait(bootstrap.next_wake_ms() - clock.now_ms())
            bootstrap.turn()
            self._turn_away()
            if self._http is not None:
                self._http.waits_for = bootstrap.waits_for
        if self._http is not None:
            self._http.waits_for = "its data"
        return bootstrap.origin

    def _open(self) -> tuple[Node, ThreadedStorage]:
        """Read the data, and connect the node to its machine."""
        config = self._config
        transport = self._transport
        report = self._report
        peers = transport.peers
        clients = transport.listener
        wake = transport.poller.wake
        limit_bytes = memory_limit_bytes(config.memory_bytes)
        # A start reads whole segments.
        log = LogSettings(segment_bytes=MemoryPlan.of(limit_bytes).share(15, limits.SEGMENT_BYTES))
        with _avoid_gc_scans():
            storage = self._folder.open(
                lambda identity: open_storage(self._disk, identity, wake, self._fail, log)
            )
            settings = self._folder.identify(settings_from(config)).within(limit_bytes)
            node = Node(
                settings=settings,
                storage=storage,
                peers=peers,
                clients=clients,
                clock=self._clock,
                draw=self._draw,
                report=report,
            )
        if config.affinity == "auto":
            # Loading and replaying are slow on a busy processor, and gain nothing from pinning.
            self._affinity.start(self._clock.now_ms(), looks_first=bool(storage.recovered.snapshot))
        node.listen = lambda: transport.poller.wait(0.0)
        clients.limit_unsent(settings.memory.share(16, sys.maxsize))
        node.accepts = lambda: clients.accepts
        spool = Spool(
            config.data_dir / SPOOL_NAME,
            settings.cluster,
            lambda why: report("backup spool failed", {"reason": why}),
        )
        node.backups.use(spool)
        node.fetches.use(lambda: ScratchFile(config.data_dir, node.free_bytes_min), report)
        host_stats = node.parts.host_stats
        host_stats.unix_ms = unix_ms
        host_stats.cpu_wait_ms = cpu_wait_ms
        host_stats.syncs = storage.sync_times
        host_stats.syncing_ms = storage.syncing_ms
        host_stats.report = report
        host_stats.certificates = self._links.files
        host_stats.links.read = lambda: peers.links
        host_stats.machine = Resources(config.data_dir.absolute(), config.memory_bytes)
        if self._http is not None:
            self._http.answer_for(
                node, storage, transport, self._round_trips, config.data_dir, self._links
            )
        addresses = {"clients": config.listen_client, "peers": config.listen_peer}
        report("serving", {**addresses, "cpu": self._affinity.cpu, "transport": chosen_transport()})
        sys.setswitchinterval(_SWITCH_S)
        return node, storage

    # --- serving ----------------------------------------------------------------------------

    def _loop(self, node: Node, on_ready: Callable[[], None] | None) -> None:
        clock = self._clock
        affinity = self._affinity
        is_checked = False
        polling = Polling()
        while not self._stop.asked and not node.departure and self._failure is None:
            self._wait(node.next_wake_ms(), polling.until_ms if affinity.is_calm else 0.0)
            began_ms = clock.now_ms()
            node.turn()
            ended_ms = clock.now_ms()
            if node.expects_more:
                polling.note_step(began_ms, ended_ms)
                affinity.check(began_ms)  # to an idle member, its processor does not matter
            took_ms = ended_ms - began_ms
            if took_ms > _STALL_MS:
                self._report("slow turn", {"took_ms": round(took_ms, 1)})
            self._turn_away()
            if on_ready is not None and node.leader:
                on_ready()
                on_ready = None
            if not is_checked and node.is_current and node.knows_users:
                is_checked = True
                warning = (with_users if node.wants_log_ins else without_users)(self._config)
                if warning and not (node.wants_log_ins or self._config.allow_open):
                    self._refusal = warning
                    return
                if warning:
                    self._log.warning(warning)

    def _wait(self, until_ms: float, spin_until_ms: float) -> None:
        """Wait until the node has something to do; a heartbeat of the transport is not enough."""
        wait = self._transport.poller.wait
        now_ms = self._clock.now_ms()
        while not wait(until_ms - now_ms, spin_until_ms - now_ms) and not self._refusals:
            if (now_ms := self._clock.now_ms()) >= until_ms:
                return

    def _turn_away(self) -> None:
        """Log refused messages, and answer if possible."""
        while self._refusals:
            refusal = self._refusals.popleft()
            fields = {"port": refusal.port, "reason": refusal.reason, "remote": refusal.remote}
            self._report("stranger refused", fields)
            if refusal.route:
                answer = rejection(ErrorCode.MALFORMED, refusal.reason)
                self._transport.listener.send(refusal.route, answer)

    # --- ending -----------------------------------------------------------------------------

    def _hand_over(self, node: Node) -> None:
        """Let another member lead. A failed storage confirms nothing, so this is always safe."""
        node.stop()
        until_ms = self._clock.now_ms() + _LEAVE_MS
        while node.core.is_leader and len(node.core.membership.voters) > 1:
            now_ms = self._clock.now_ms()
            if now_ms >= until_ms:
                break
            self._transport.poller.wait(min(until_ms, node.next_wake_ms()) - now_ms)
            node.turn()

    def _fail(self, error: BaseException) -> None:
        """End the loop because the storage has failed; called from any thread."""
        if isinstance(error, DamagedPart):
            self._is_store_whole = False
            error = Corruption(str(error))
        elif isinstance(error, FileNotFoundError):
            error = Corruption(f"{error.filename}: it or its folder is missing")
        if self._failure is None:
            self._failure = error
        self._transport.poller.wake()

    def _end_failed(self, node: Node, failure: BaseException) -> NoReturn:
        self._transport.listener.close()  # so that clients do not wait here meanwhile
        addresses = node.parts.directory.peer_addresses
        if isinstance(failure, Corruption):
            applier = node.parts.applier
            meta = SnapshotMeta(applier.index, applier.term, applier.membership)
            self._disk.close()
            rescue = ""
            if not applier.is_vacated:
                store = node.store if self._is_store_whole and self._needs_rescue(node) else None
                rescue = self._rescue.save(self._folder.origin, meta, store)
            raise self._announce(failure, addresses, rescue) from failure
        if isinstance(failure, OSError):
            failure = self._announce(failure, addresses)
        echo.finish()
        exit_at_once(failure)

    def _needs_rescue(self, node: Node) -> bool:
        """Whether to save the store: it is small, or the other members may not survive."""
        if node.store.footprint.snapshot_bytes <= ALWAYS_RESCUED_BYTES:
            return True
        origin = self._folder.origin
        return not others_have_quorum(self._transport, self._clock, origin, node.core)

    def _announce(
        self, error: Corruption | OSError, addresses: Mapping[int, str], rescue: str = ""
    ) -> CoordError:
        """Tell the other members why this one cannot use its folder; return that as an error."""
        origin = self._folder.origin
        others = {node: address for node, address in addresses.items() if node != origin.node}
        message = exit_error(self._config, error, not others, rescue)
        self._transport.listener.close()
        send_exit_notice(self._transport, self._clock, origin, others, str(message))
        return message


def _take_folder(config: NodeConfig, disk: RealDisk) -> Folder:
    try:
        derived = Identity(config.cluster, config.node_id) if config.initial_cluster else None
        folder = Folder(disk, config.name, config.cluster_token, derived, config.initial_cluster)
        if not folder.belongs and not config.initial_cluster and not config.join:
            raise Misuse(
                f"the data folder of {config.name} is new: use --initial-cluster to "
                "create a cluster, or --join to join a running one"
            )
    except BaseException:
        disk.close()
        raise
    return folder


@contextmanager
def _avoid_gc_scans() -> Iterator[None]:
    """Prevent the garbage collector from scanning millions of keys, in this block and after it.

    Long-lived objects (keys, entries, frames) have no reference cycles, and are freed by reference
    counting. The youngest generation is still collected, because exceptions create cycles.
    """
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.set_threshold(50_000, 1_000, 1_000_000)
        gc.enable()
