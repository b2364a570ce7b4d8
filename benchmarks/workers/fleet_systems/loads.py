"""The loads of `benchmarks.workers.fleet`, and what a run of one shows."""

import attrs

JOBS_PER_S = 96.0  # 60 % of what four workers with four slots can do
BACKLOG_PER_S = 400  # jobs for each second that a run should last


@attrs.frozen
class Load:
    """A fleet and its jobs. Where they arrive as a stream, its rate is the same for all."""

    workers: int = 4
    slots: int = 4
    queues: int = 1
    by_pattern: bool = False
    job_s: float = 0.1
    argument_bytes: int = 0
    has_one_attempt: bool = False
    """As a task of Django has. coord then records the start of each job."""
    is_backlog: bool = False
    """Instead of a stream, all jobs are enqueued at once."""
    burst: int = 1
    """Jobs that arrive together."""
    tenants: int = 0
    """So many tenants each have a limit of two jobs at once."""
    round_trip_ms: float = 0.0
    """Between the servers and all their clients."""
    members: int = 1
    affinity: str = "auto"
    """With this default, a member may poll before it sleeps, which counts as CPU time."""
    only_wakes: bool = False
    """Instead of a stream, each slot gets one job, all at once."""
    peers: tuple[str, ...] = ("celery", "dramatiq")
    """The other systems that run it unless they are chosen by name."""

    @property
    def queue_names(self) -> list[str]:
        return [f"fleet.{number}" for number in range(self.queues)]

    @property
    def needs_coord(self) -> bool:
        """Whether it uses what the other systems lack."""
        return self.by_pattern or self.tenants > 0


_BACKLOG = Load(workers=1, slots=8, job_s=0.01, argument_bytes=1000, is_backlog=True)
LOADS = {
    "backlog": attrs.evolve(_BACKLOG, peers=("celery",)),
    "backlog-one-attempt": attrs.evolve(_BACKLOG, has_one_attempt=True, peers=()),
    "one-attempt": Load(queues=10, has_one_attempt=True, peers=()),
    "queues-1": Load(),
    "queues-10": Load(queues=10),
    "queues-50": Load(queues=50),
    "queues-1000": Load(queues=1000, peers=()),
    "pattern-1": Load(by_pattern=True),
    "pattern-10": Load(queues=10, by_pattern=True),
    "pattern-50": Load(queues=50, by_pattern=True),
    "pattern-1000": Load(queues=1000, by_pattern=True),
    "workers-40": Load(workers=40, peers=()),
    "workers-40-queues-50": Load(workers=40, queues=50, peers=("celery",)),
    "bursts": Load(queues=10, burst=32),
    "tenants": Load(tenants=500),
    "tenants-bursts": Load(queues=10, burst=32, tenants=500),
    "delay": Load(queues=10, round_trip_ms=20),
    "members-3": Load(queues=10, members=3),
    "members-3-delay": Load(queues=10, members=3, round_trip_ms=20),
    "unpinned": Load(queues=10, affinity="none", peers=()),
    # The round trip is so long that the CPU time of 100 workers hardly counts.
    "wake-100": Load(workers=100, slots=1, round_trip_ms=500, only_wakes=True, peers=()),
}


@attrs.frozen
class Figures:
    """What one run showed. A wait lasts from before the enqueue until the function begins."""

    p50_ms: float
    p95_ms: float
    longest_ms: float
    cpu_ms: float
    """For one job, in all processes: producer, servers, workers and their children."""
    wakeups: float
    """For one job: how often a thread of these processes slept. 0 except on Linux."""
    writes: float
    """For one job: coord's revisions, or the commands and transactions in the log of Redis."""
    workers_used: float
    busiest_share: float
    """The share of the jobs that the busiest worker ran."""
    foreign_cores: float
    """What other programs and the relay used meanwhile. Waits mean little on a busy machine."""
