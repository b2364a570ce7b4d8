"""The answer of a cancellation by tag."""

from coord.workers.jobs.job import JobId
from coord.workers.jobs.states import State


class CancelledJobs(dict[JobId, State]):
    """What `cancel` returns for each tagged job that had anything to stop, and further counts.

    Attributes:
        descendants: how many of their unfinished descendants without the tag were stopped. This
            includes the tagged jobs that a large spawn had not enqueued yet, which have no ID.
        spared: how many jobs can still run, such as descendants that other callers have joined
            through a unique key.
        dead: how many dead jobs were excluded from retries.
        warnings: what could not be cancelled or checked, such as an outbox, as sentences.
    """

    def __init__(self) -> None:
        super().__init__()
        self.descendants: int = 0
        self.spared: int = 0
        self.dead: int = 0
        self.warnings: list[str] = []
