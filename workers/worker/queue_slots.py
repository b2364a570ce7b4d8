"""Counts the slots of the queues that have their own (`--queue-slots`). No I/O.

Invariant: a job runs only while it is in a slot of its queue. An ordinary job has a slot to itself.
The jobs of a batch share one, from the time the first of them is claimed.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping

from coord.workers.jobs.fleet.functions import Batching
from coord.workers.worker.held_job import HeldJob


class QueueSlots:
    """The slots that the jobs of one session take. Any object can identify a slot."""

    def __init__(self, slots_max: Mapping[str, int]) -> None:
        self.slots_max = slots_max
        self._slot_of: dict[HeldJob, Hashable] = {}
        self._job_counts = {queue: Counter[Hashable]() for queue in slots_max}

    def free(self) -> dict[str, int]:
        """Return the number of free slots of each queue."""
        return {
            queue: self.slots_max[queue] - len(slots) for queue, slots in self._job_counts.items()
        }

    def slot_of(self, held: HeldJob | None) -> Hashable:
        """Return the slot that a job is in; None if it is in none."""
        return self._slot_of.get(held) if held else None

    def try_take(self, held: HeldJob, slot: Hashable = None) -> bool:
        """Put a job into `slot`, or into a new one; return False if its queue has none left."""
        slots = self._job_counts.get(held.id.queue)
        if slots is None:
            return True
        self.release(held)
        if slot not in slots and len(slots) >= self.slots_max[held.id.queue]:
            return False
        self._slot_of[held] = slot = object() if slot is None else slot
        slots[slot] += 1
        return True

    def release(self, held: HeldJob) -> None:
        """Take a job out of its slot, if it has one. The last job frees the slot."""
        if (slot := self._slot_of.pop(held, None)) is not None:
            slots = self._job_counts[held.id.queue]
            slots[slot] -= 1
            if not slots[slot]:
                del slots[slot]


def describe_capacity(
    slots: int,
    slots_max: Mapping[str, int],
    batches: Mapping[str, Batching],
    queue_by_function: Mapping[str, str],
    held_jobs: Iterable[HeldJob],
) -> dict[str, tuple[int, int]]:
    """Return a worker's slots and batch size for each queue that has its own slots, or batches.

    If a queue has batch functions and other functions, a slot counts as a whole batch only while
    the worker holds a job of such a batch.
    """
    sizes: dict[str, int] = {}
    if batches:
        for name, queue in queue_by_function.items():
            size = batches[name].size if name in batches else 1
            sizes[queue] = min(size, sizes.get(queue, size))
        for held in held_jobs:
            if batching := batches.get(held.job.name):
                sizes[held.id.queue] = max(batching.size, sizes.get(held.id.queue, 1))
    return {
        queue: (min(slots, slots_max.get(queue, slots)), sizes.get(queue, 1))
        for queue in {**slots_max, **sizes}
        if queue in slots_max or sizes[queue] > 1
    }
