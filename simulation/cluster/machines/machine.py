"""A machine with the real data folder and log on a simulated disk, in virtual time.

Each step of the storage takes the time of a sync. A crash occurs between two steps or during one;
unsynced data is lost, incomplete or kept at random. A disk error ends the process.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

from coord.errors import Corruption
from coord.node.data_folder.folder import Folder
from coord.wal.origin import Origin
from simulation.cluster.machines.disk import CAPACITY_BYTES, SimulatedCrash, SimulatedDisk
from simulation.cluster.machines.host import CannotStart
from simulation.cluster.machines.storage import SMALL_FILES, SimulatedStorage
from simulation.cluster.machines.taps import Crashed
from simulation.cluster.schedule import Schedule

_CRASH_IN_RECOVERY = 0.15
# approximate number of disk calls in each step of a start
_TAKING_CALLS = 8
_JOINING_CALLS = 6
_OPENING_CALLS = 30
_ROOM_BYTES = (1_000, 12_000)  # the most free space on a full disk


class HastyStorage(SimulatedStorage):
    """Sometimes makes a single write durable at once, like the real storage."""

    hurries: Callable[[], bool] = staticmethod(lambda: False)
    on_error: Callable[[], None] = staticmethod(lambda: None)

    def flush(self) -> bool:
        """See Storage."""
        if self.waiting != 1 or not self.hurries():
            return False
        try:
            self.complete(1)
        except OSError as error:
            self.on_error()
            raise Crashed from error  # a storage that fails to write ends the process
        return True


class WalMachine:
    """See simulation.cluster.machines.host.Machine."""

    def __init__(
        self, schedule: Schedule, number: int, sync_min_ms: float, sync_mean_ms: float
    ) -> None:
        """Create an empty disk.

        Args:
            schedule: time and random numbers.
            number: number of the machine.
            sync_min_ms: minimum time of a sync.
            sync_mean_ms: mean of the additional random time.
        """
        self._rng: Random = schedule.stream(f"disk {number}")
        self.disk = SimulatedDisk(seed=self._rng.getrandbits(60))
        self.files = SMALL_FILES
        self.broken: Callable[[], None] = lambda: None
        """Called when a disk error must end the process."""
        self.damaged: Callable[[Corruption], None] = lambda _damage: None
        """Called when the running storage finds damage."""
        self.slow_ms = 0.0
        self.failed_starts = 0
        self.hurried = 0
        self.disk_errors = 0
        self._calm = False
        self._schedule = schedule
        self._hurry = self._rng.choice((0.0, 0.3, 0.9))
        self._sync_min_ms = sync_min_ms
        self._sync_mean_ms = sync_mean_ms
        self._storage: SimulatedStorage | None = None

    # --- a start, step by step --------------------------------------------------------------

    def take(self, name: str, token: str) -> Folder:
        """Open the data folder for a member.

        Raises:
            CannotStart: the process crashed meanwhile; the same applies to all steps.
            Misuse: the member must not return.
        """
        with self._crash_in_disk_call(_TAKING_CALLS):
            return Folder(self.disk, name, token)

    def join(self, folder: Folder, origin: Origin) -> None:
        """Store the identity of the member's cluster."""
        with self._crash_in_disk_call(_JOINING_CALLS):
            folder.join(origin)

    def open(self, folder: Folder, wake: Callable[[], None]) -> HastyStorage:
        """Open the member's log; `wake` is called when poll() has new answers."""
        with self._crash_in_disk_call(_OPENING_CALLS):
            storage = folder.open(
                lambda identity: HastyStorage(self.disk, identity, wake, self._later, self.files),
                self.files,
            )
        storage.hurries = self._hurries
        storage.on_error = self._count_error
        self._storage = storage
        return storage

    def end(self, folder: Folder, reason: str) -> None:
        """Prevent the member from ever returning."""
        with self._crash_in_disk_call(_JOINING_CALLS):
            folder.end(reason)

    @contextmanager
    def _crash_in_disk_call(self, calls: int) -> Iterator[None]:
        """Let the process crash in one of the next disk calls, at random or by an error."""
        rng = self._rng
        disk = self.disk
        if not self._calm and rng.random() < _CRASH_IN_RECOVERY:
            disk.crash_at(rng.randint(1, calls))
        try:
            yield
        except (SimulatedCrash, OSError) as error:
            self.failed_starts += 1
            disk.crash(rng.randint)
            raise CannotStart(str(error)) from error
        finally:
            disk.heal()

    def wipe(self) -> None:
        """Replace this disk with an empty one; no process may run on it."""
        assert self._storage is None
        self.disk.wipe()

    # --- what befalls it --------------------------------------------------------------------

    def crash(self) -> None:
        """See Machine."""
        storage = self._storage
        self._storage = None
        if storage is None:
            self.disk.crash(self._rng.randint)
        else:
            calls = self._rng.choice((0, 1, 2, 2, 3, 4, 6, 10))
            try:
                storage.crash(self._rng.randint, calls)
            except OSError, Corruption:
                storage.crash(self._rng.randint)  # it had been ended by a full disk or by damage

    def slow_down(self, sync_ms: float) -> None:
        """See Machine."""
        self.slow_ms = sync_ms

    def _count_error(self) -> None:
        self.disk_errors += 1

    def _hurries(self) -> bool:
        hurries = not self.slow_ms and self._rng.random() < self._hurry
        self.hurried += hurries
        return hurries

    def fill(self, full: bool) -> None:
        """See Machine."""
        disk = self.disk
        disk.capacity_bytes = CAPACITY_BYTES
        if full:
            used = CAPACITY_BYTES - disk.free_bytes()
            disk.capacity_bytes = used + self._rng.randint(0, self._rng.choice(_ROOM_BYTES))

    def calm(self) -> None:
        """See Machine."""
        self._calm = True

    def _later(self, step: Callable[[], None]) -> None:
        delay_ms = self._sync_min_ms + self._rng.expovariate(1 / self._sync_mean_ms)

        def run() -> None:
            try:
                step()
            except OSError as error:
                self._schedule.note(f"disk error: {error}")
                self._count_error()
                self.broken()
            except Corruption as damage:
                self.damaged(damage)

        self._schedule.after(delay_ms + self.slow_ms, run)
