"""How many jobs the fair limit of a queue admits: its *window*. No I/O.

Lanes take turns only while their jobs are parked. So the window has one job for each slot that
serves the queue, and a small stock of ready jobs, which keeps the slots busy while the steward
admits more. The stock is half a job for each slot, because a new job can wait for two stocks; see
`fair_turns`. For batches it is a whole batch for each slot, so that none starts half full. Jobs
that take little longer than their admission, less than 20 ms, get twice the window. The slots
of `--queue-slots` are taken into account.
"""

import math
from collections import Counter
from collections.abc import Iterable

from coord.protocol.model import KeyValue
from coord.workers.limits.rule import QUEUE
from coord.workers.worker_registry import WorkerEntry, read_entry


class FairWindows:
    """The windows of some fair limits, updated one worker at a time."""

    def __init__(self, limits: Iterable[str]) -> None:
        self._limits = list(limits)
        self._shares: dict[bytes, dict[str, int]] = {}
        self._half_jobs = Counter[str]()

    def set_worker(self, key: bytes, kv: KeyValue | None) -> None:
        """Note the latest entry under a key of the registry; None if the worker is gone."""
        self._half_jobs.subtract(self._shares.pop(key, {}))
        if kv and (worker := read_entry(kv.value)):
            shares = {
                name: _count_half_jobs(worker, name.removeprefix(QUEUE)) for name in self._limits
            }
            self._shares[key] = shares
            self._half_jobs.update(shares)

    def sizes(self) -> dict[str, int]:
        """Return each limit's window. Without workers it is 1, so that autoscalers see a job."""
        return {limit: max(1, math.ceil(self._half_jobs[limit] / 2)) for limit in self._limits}


def _count_half_jobs(worker: WorkerEntry, queue: str) -> int:
    """Return what a worker adds to a queue's window. If it is stopping, it claims no more jobs."""
    if not worker.runs(queue):
        return 0
    slots, batch_size = worker._queue_capacity.get(queue, (worker.slots, 1))
    if worker.ending:
        return 2 * min(slots * batch_size, worker.held)
    if batch_size > 1:
        return 4 * slots * batch_size
    return 6 * slots if worker._prefetches else 3 * slots
