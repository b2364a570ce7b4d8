"""Simulated applications: the real client core in virtual time, with requests and watches.

Each client has a few lanes. A lane sends one request at a time and pauses in between. Watches start
at past, present and future revisions, read at different speeds, and are created again after a
compaction.
"""

from collections.abc import Callable, Sequence
from random import Random

from coord.auth.places import SYSTEM
from coord.client import ops
from coord.client.config.credentials import Credentials
from coord.client.config.settings import Settings
from coord.client.sans_io.core import ClientCore
from coord.client.sans_io.reads import LEADER
from coord.client.sans_io.watches import BatchReceipt, HeldWatch
from coord.errors import CoordError, ErrorCode, HistoryCompacted, MaybeDone, Unavailable
from coord.protocol.codec import client_frames
from coord.protocol.frames import WatchCreate, WriteFrame
from coord.protocol.model import Event
from coord.protocol.requests import CloseWriter, LeaseGrantReply, Reply, TransferLeader
from coord.transport.base import LinkEvent
from simulation.cluster.actors.users import ITERATIONS, hashed, password_of
from simulation.cluster.checks.history import Call, History
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.checks.watch_checks import PlannedWatch, WatchRecord
from simulation.cluster.faults import Swarm
from simulation.cluster.schedule import Alarm, Schedule
from simulation.cluster.violation import Violation
from simulation.cluster.workload import PlannedRead, PlannedRequest, PlannedWrite, Workload
from simulation.transport.memory import MemoryChannel, MemoryDialer, MemoryNetwork

_TIMEOUTS_MS = (300.0, 1_000.0, 2_500.0)
_BURST_MS = 40.0
_BURST_THINK_MS = 4.0
_HASH_MS = 200.0  # time to hash a password
_CERTIFIED = 0.5  # share of clients with a certificate, if there are users
_REFUSALS = (ErrorCode.PERMISSION_DENIED, ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)
_WATCH_AGAIN_MS = 100.0  # after a refusal
_FORGED_NUMBER = 1 << 40  # far above the count that any client reaches


class CallWaiter:
    """Waits for one answer, like a future."""

    def __init__(self, call: Call, finish: Callable[[Reply | CoordError], None]) -> None:
        self.call = call
        self._finish: Callable[[Reply | CoordError], None] | None = finish

    def done(self) -> bool:
        """Whether it has a result."""
        return self._finish is None

    def set_result(self, result: Reply, /) -> None:
        """Take the answer."""
        self._tell(result)

    def set_exception(self, error: BaseException, /) -> None:
        """Store the error."""
        assert isinstance(error, CoordError), error
        self._tell(error)

    def _tell(self, outcome: Reply | CoordError) -> None:
        finish = self._finish
        self._finish = None
        if finish is None:
            raise Violation(f"a request was answered twice; the second time: {outcome}")
        finish(outcome)


class RecordingSink:
    """The application of a watch: records the batches, and consumes them at random times."""

    def __init__(
        self,
        record: WatchRecord,
        consume: Callable[[BatchReceipt], None],
        ended: Callable[[WatchRecord, CoordError], None],
        now_ms: Callable[[], float],
    ) -> None:
        self.record = record
        self._now_ms = now_ms
        self._consume = consume
        self._ended = ended

    def stands(self, revision: int) -> None:
        """See WatchSink."""
        if self.record.newest_when_made is None:
            self.record.newest_when_made = revision

    def push(
        self, events: tuple[Event, ...], revision: int, receipts: tuple[BatchReceipt, ...]
    ) -> None:
        """See WatchSink."""
        self.record.observe(events, revision, self._now_ms())
        for receipt in receipts:
            self._consume(receipt)

    def end(self, error: CoordError) -> None:
        """See WatchSink."""
        self._ended(self.record, error)


class SimClient:
    """An application with its own client core; also the core's Wire."""

    def __init__(
        self,
        name: str,
        schedule: Schedule,
        network: MemoryNetwork,
        addresses: Sequence[str],
        swarm: Swarm,
        history: History,
        workload: Workload | None = None,
        watches: int = 2,
        *,
        has_late_watch: bool = False,
    ) -> None:
        self._watch_count = watches
        self._has_late_watch = has_late_watch
        self.name = name
        self.idle_lanes = 0
        self.watches: list[WatchRecord] = []
        self.sessions: list[SessionRecord] = []
        self.restarts = 0
        self.forgeries = 0
        self._schedule = schedule
        self._rng: Random = schedule.stream(f"client {name}")
        self._history = history
        self._swarm = swarm
        self._dialer: MemoryDialer = network.dialer(name, self._wake)
        self._channels: dict[str, MemoryChannel] = {}
        self._timeout_ms = self._rng.choice(_TIMEOUTS_MS) * swarm.time_scale
        self._settings = Settings(
            endpoints=tuple(self._rng.sample(list(addresses), len(addresses))),
            timeout_ms=self._timeout_ms,
            read_from="leader" if self._rng.random() < 0.25 else "any",
            attempt_ms=300.0 * swarm.time_scale,
            heartbeat_ms=300.0,
            silence_ms=900.0,
            credentials=self._credentials(network),
            draw=self._rng.randint,
        )
        self._core = ClientCore(self._settings, self)
        self._workload = workload or Workload(
            name, swarm.keys, self._rng, swarm.requests, swarm.time_scale
        )
        self._turn_due = False
        self._tick: Alarm | None = None
        self._stopping = False
        self._open_watches: list[HeldWatch] = []
        self.lanes = swarm.lanes or self._rng.choice((1, 1, 2, 4, 12))
        # With many lanes, pause longer, so that one client does not dominate a run.
        self._think_ms = swarm.think_ms * max(1, self.lanes // 4)
        self._writer = 0

    def _credentials(self, network: MemoryNetwork) -> Credentials:
        """Return the credentials of some clients; the others have a certificate."""
        if not self._swarm.users or self._rng.random() < _CERTIFIED:
            return Credentials()
        network.take_certificate(self.name)
        return Credentials(self.name, password_of(self.name))

    # --- life -------------------------------------------------------------------------------

    def start(self) -> None:
        """Connect and start working."""
        self._core.start(self._schedule.now_ms)
        for _ in range(self.lanes):
            self._think()
        for _ in range(self._watch_count):
            self._schedule.after(self._rng.uniform(0, 1_000) * self._swarm.time_scale, self._watch)
        if self._has_late_watch:  # from now, while members may be behind or restarting
            delay_ms = self._rng.uniform(0, self._swarm.fault_ms)
            self._schedule.after(delay_ms, lambda: self._watch(start_revision=0))
        self._forge_later()
        if self._rng.random() < self._swarm.restarts:
            self._schedule.after(self._rng.uniform(500, self._swarm.fault_ms), self._restart)
        self._wake()

    def _restart(self) -> None:
        """Close the client during its requests, and continue with a new one."""
        if self._stopping:
            return
        self.restarts += 1
        self._schedule.note(f"{self.name} starts anew")
        self._end_sessions()
        old, self._core = self._core, ClientCore(self._settings, self)
        for record in self.watches:
            record.cut_off = record.cut_off or record.compact_revision is None
        old.close()
        for address in list(self._channels):
            self.close_channel(address)
        self._core.start(self._schedule.now_ms)
        for _ in range(self._watch_count):
            self._watch()

    def _forge_later(self) -> None:
        if self._swarm.forgeries and not self._stopping:
            wait_ms = self._rng.expovariate(self._swarm.forgeries / 1_000)
            self._schedule.after(wait_ms, self._forge)

    def _forge(self) -> None:
        """Close this client's writer with a frame it did not send, as if the writer had expired.

        A real writer expires long after the last copy of its registration has arrived. A later
        copy would register it again without its answers, so this follows the client's own rule.
        """
        may_close = self._core.writes.may_close_writer
        channels = [self._channels[address] for address in sorted(self._channels)]
        if may_close and self._writer and channels and not self._stopping:
            self.forgeries += 1
            frame = WriteFrame(self._writer, 0, _FORGED_NUMBER, (CloseWriter(),))
            self._rng.choice(channels).send(client_frames.encode(frame))
        self._forge_later()

    def stop_asking(self) -> None:
        """Let every lane stop after its current request."""
        self._end_sessions()
        self._stopping = True

    @property
    def quiet(self) -> bool:
        """Whether every lane has stopped."""
        return self.idle_lanes == self.lanes

    def watches_behind(self, revision: int) -> list[WatchRecord]:
        """The active watches that are not complete up to `revision`."""
        return [record for record in self.watches if record.is_behind(revision)]

    # --- lanes ------------------------------------------------------------------------------

    def _think(self) -> None:
        if self._stopping:
            self.idle_lanes += 1
            return
        now_ms = self._schedule.now_ms
        due_ms = now_ms + self._rng.expovariate(1 / self._think_ms)
        for burst_ms in self._swarm.bursts_ms:
            if now_ms - _BURST_MS < burst_ms < due_ms:
                due_ms = max(now_ms, burst_ms) + self._rng.expovariate(1 / _BURST_THINK_MS)
                break
        self._schedule.at(due_ms, self._ask)

    def _ask(self) -> None:
        request = self._workload.next()
        while self._swarm.stays_available and isinstance(request.op, TransferLeader):
            request = self._workload.next()  # a change of leader would be one more fault
        now_ms = self._schedule.now_ms
        is_write = isinstance(request, PlannedWrite)
        serializable = isinstance(request, PlannedRead) and request.serializable
        call = self._history.call(
            self.name, request.op, now_ms, is_write=is_write, serializable=serializable
        )

        def finish(outcome: Reply | CoordError) -> None:
            self._finish(request, call, outcome)

        waiter = CallWaiter(call, finish)
        deadline_ms = now_ms + self._timeout_ms
        try:
            if isinstance(request, PlannedWrite):
                self._core.write(request.op, ops.size_bytes(request.op), deadline_ms, waiter)
            else:
                pinned = LEADER if isinstance(request.op, TransferLeader) else ""
                self._core.read(request.op, serializable, pinned, deadline_ms, waiter)
        except Unavailable as error:
            waiter.set_exception(error)
        self._wake()

    def _finish(self, request: PlannedRequest, call: Call, outcome: Reply | CoordError) -> None:
        self._history.returned(call, self._schedule.now_ms, outcome)
        if isinstance(outcome, CoordError):
            self._schedule.note(f"{self.name} {type(outcome).__name__} {outcome}")
            if isinstance(outcome, MaybeDone | Unavailable):
                self._workload.refused()
        else:
            self._workload.observe(request, outcome)
            if (
                isinstance(outcome, LeaseGrantReply)
                and self._rng.random() < self._swarm.kept_leases
            ):
                self._keep(outcome, call.called_ms)
            read_backs = self._swarm.read_backs
            if call.is_write and read_backs and self._rng.random() < read_backs:
                self._workload.read_next()
                self._schedule.after(0.0, self._ask)
                return
        self._think()

    def _keep(self, granted: LeaseGrantReply, sent_ms: float) -> None:
        """Keep a lease alive from now on, and record when the client reports its loss."""
        if self._stopping:
            return
        session = SessionRecord(granted.lease, granted.ttl_ms)

        def lose() -> None:
            session.believed_until_ms = self._schedule.now_ms

        self.sessions.append(session)
        self._core.start_renewing(granted.lease, granted.ttl_ms, sent_ms, lose)

    def _end_sessions(self) -> None:
        for session in self.sessions:
            if session.believed_until_ms is None:
                session.believed_until_ms = self._schedule.now_ms
                self._core.release(session.lease)

    # --- watches ----------------------------------------------------------------------------

    def _watch(self, start_revision: int | None = None) -> None:
        rng = self._rng
        if start_revision is None:
            here = self._workload.revision
            start_revision = rng.choice((0, 2, max(2, here - 20), here + 1, here + 15))
        # With users, "all keys" means the keys before the cluster's internal ones.
        last = SYSTEM if self._swarm.users else b"\0"
        key, end = rng.choice(
            ((b"r/", b"r0"), (b"l/", b"l0"), (b"c/", b"r/9"), (b"\0", last), (b"r/1", b""))
        )
        watch_spec = PlannedWatch(
            key,
            end,
            start_revision,
            prev_kv=rng.random() < 0.5,
            no_put=rng.random() < 0.1,
            no_delete=rng.random() < 0.1,
        )
        record = WatchRecord(watch_spec, seen_revision=self._history.answered_revision)
        self.watches.append(record)
        asked = WatchCreate(
            0,
            key,
            end,
            start_revision,
            watch_spec.prev_kv,
            watch_spec.no_put,
            watch_spec.no_delete,
            progress=True,
        )
        sink = RecordingSink(
            record, self._consume_later, self._watch_ended, lambda: self._schedule.now_ms
        )
        self._open_watches.append(self._core.watch(asked, sink, self._schedule.now_ms))
        self._wake()

    def _consume_later(self, receipt: BatchReceipt) -> None:
        delay_ms = self._rng.choice((0.0, 0.0, 5.0, 400.0)) * self._swarm.time_scale
        core = self._core

        def consume() -> None:
            core.consumed(receipt)

        self._schedule.after(delay_ms, consume)

    def _watch_ended(self, record: WatchRecord, error: CoordError) -> None:
        if record.cut_off:
            return
        if self._swarm.users and error.code in _REFUSALS:
            record.cut_off = True
            if not self._stopping:
                self._schedule.after(_WATCH_AGAIN_MS, self._watch)
            return
        if not isinstance(error, HistoryCompacted):
            raise Violation(f"{self.name}: a watch ended with {error!r}")
        record.compact_revision = error.compact_revision
        self._schedule.after(1.0, lambda: self._watch(error.compact_revision))

    # --- the core's wire --------------------------------------------------------------------

    def open(self, address: str) -> None:
        """See Wire."""
        self._channels[address] = self._dialer.dial(address)

    def close_channel(self, address: str) -> None:
        """See Wire."""
        channel = self._channels.pop(address, None)
        if channel is not None:
            channel.close()

    def send(self, address: str, payload: bytes) -> bool:
        """See Wire."""
        channel = self._channels.get(address)
        if channel is None or not channel.send(payload):
            return False
        self._schedule.note(f"{self.name}>{address}", payload)
        self._note_numbers(payload)
        return True

    def fault(self, address: str) -> str:
        """See Wire."""
        return ""

    def hash_password(self, salt: bytes, iterations: int) -> None:
        """See Wire."""
        # More iterations are asked only of unknown users, whom no hash lets in.
        salted = hashed(self._settings.credentials.password, salt, min(iterations, ITERATIONS))
        core = self._core

        def tell() -> None:
            core.hashed(salt, iterations, salted, self._schedule.now_ms)

        self._schedule.after(_HASH_MS * self._swarm.time_scale, tell)

    def _note_numbers(self, payload: bytes) -> None:
        frame = client_frames.decode(payload)
        if not isinstance(frame, WriteFrame):
            return
        self._writer = frame.writer
        # Identical concurrent requests (two claims of one kind) differ only in their waiter.
        packet = self._core.writes._find(frame.writer, frame.first_seq)
        assert packet is not None
        for number, waiter in enumerate(packet.waiters, frame.first_seq):
            if isinstance(waiter, CallWaiter) and number:
                name = (frame.writer, number)
                if name not in waiter.call.numbers:
                    waiter.call.numbers.append(name)

    # --- turns ------------------------------------------------------------------------------

    def _wake(self) -> None:
        if not self._turn_due:
            self._turn_due = True
            self._schedule.after(0.05, self._turn)

    def _turn(self) -> None:
        self._turn_due = False
        now_ms = self._schedule.now_ms
        for address, channel in list(self._channels.items()):
            for event in channel.link_events():
                if event is LinkEvent.UP:
                    self._core.linked(address, now_ms)
                else:
                    self._core.unlinked(address, now_ms)
            for payload in channel.receive(1_000):
                self._core.received(address, payload, now_ms)
        again_ms = self._core.flush(now_ms)
        if again_ms:
            self._schedule.at(again_ms, self._wake)
        self._arm(now_ms)

    def _arm(self, now_ms: float) -> None:
        due_ms = self._core.next_wake_ms(now_ms)
        if self._tick is not None and self._tick.pending:
            if self._tick.due_ms <= due_ms:
                return
            self._tick.cancel()
        if due_ms < now_ms + 1e6:
            self._tick = self._schedule.at(due_ms, self._ticked)

    def _ticked(self) -> None:
        self._core.tick(self._schedule.now_ms)
        self._turn()
