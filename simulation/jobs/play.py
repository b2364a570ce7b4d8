"""A play: one job space of a simulated run, with its keys, its jobs, and when it is over.

The programs of a play share only the store and the journal of the run. A play is over when no
program adds jobs any more, and no job waits, runs or has a scheduled time.
"""

from collections.abc import Callable

import attrs

from coord.workers.child.job_functions import Functions
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.keys import PipelinePlaces
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor

JOBS_MAX = 40  # per program
QUEUES = ("default", "other")
FUNCTION = "work"
NAMES = ("f", FUNCTION)


@attrs.frozen
class PlannedJob:
    """A job to enqueue."""

    queue: str
    job: Job
    priority: int = 4
    when_taken: WhenTaken = WhenTaken.REJECT


@attrs.frozen
class Play:
    """One job space and its jobs.

    Attributes:
        name: its name.
        draw: returns a random job with a given body.
        space: the prefix of its keys.
        releases: whether workers know different functions; some then know all of them.
        functions: returns the job functions of a worker, if they are not the usual ones.
        enqueues_max: how often one program enqueues jobs.
    """

    name: str
    draw: Callable[[Actor, str, int], PlannedJob]
    space: bytes = attrs.field()
    releases: bool = attrs.field(default=False, kw_only=True)
    functions: Callable[[Actor], Functions] | None = attrs.field(default=None, kw_only=True)
    enqueues_max: int = attrs.field(default=JOBS_MAX, kw_only=True)

    @space.default
    def _its_name(self) -> bytes:
        return self.name.replace(" ", "-").encode() + b"/"

    @property
    def places(self) -> Places:
        """The keys of the space."""
        return Places(self.space)

    @property
    def busy(self) -> str:
        """The name of the activity that lasts as long as jobs may be added."""
        return f"busy with {self.name}"

    def store(self, actor: Actor) -> JobStore:
        """Return the job store, as programs use it."""
        return JobStore(actor.client, self.places, LoopTimer())

    def is_over(self, actor: Actor) -> bool:
        """Whether the play is over, which only an outside observer can know."""
        if not actor.is_over() or actor.journal.at_work[self.busy]:
            return False
        if actor.oracle.has_late_requests:  # an enqueue that raised MaybeDone may yet add a job
            return False
        places = self.places
        prefixes = [places.due, PipelinePlaces(places).live]
        for queue in QUEUES:
            at = places.queue(queue)
            prefixes += [at.ready, at.held, at.later, at.parked]
        return all(actor.oracle.keys(prefix) == 0 for prefix in prefixes)
