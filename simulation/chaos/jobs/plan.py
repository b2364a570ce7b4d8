"""The parameters of a fault test, and the random jobs it enqueues."""

from enum import Enum
from random import Random
from typing import Any

from attrs import frozen

from coord.workers.functions.call import Call
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.limits.rule import Rule
from simulation.chaos.jobs import jobs

DELAY_MS_MAX = 3_000
LONG_MS = 3_000  # beyond the grace time of a worker, so that deploys interrupt jobs
FEW = Rule(concurrency=3)
PACED = Rule(rate=40, period_ms=1_000, burst=4)


@frozen
class Plan:
    """The parameters of a campaign.

    Attributes:
        seed: the seed for all random choices.
        seconds: how long jobs are enqueued and processes are killed.
        rate: jobs enqueued per second, at most.
        workers: number of worker processes.
        slots: slots per worker.
        ttl_s: time to live of the workers' sessions.
        hit_every_s: interval at which a process is killed or stopped.
        settle_s: maximum time until all jobs have ended after that.
        deploy_every_s: pause between the replacements of two workers in the rolling deploy.
        durable: the share of durable functions among the jobs, from 0 to 1.
        preload: whether workers fork their children.
        jobs_min: if given, a slow machine takes longer instead of testing less, by at most
            `settle_s`: so many jobs are enqueued, and each hit waits for its share of them and
            for enough live workers.
    """

    seed: int = 1
    seconds: float = 60.0
    rate: float = 340.0
    workers: int = 4
    slots: int = 4
    ttl_s: float = 2.0
    hit_every_s: float = 2.0
    settle_s: float = 120.0
    deploy_every_s: float = 4.7
    durable: float = 0.0
    preload: bool = False
    jobs_min: int = 0


class Kind(Enum):
    """The kinds of jobs."""

    PLAIN = "plain"
    ONCE = "with one attempt"
    DELAYED = "delayed"
    FAILING = "failing"
    HOPELESS = "hopeless"
    CRASHING = "crashing"
    FEW = "few"
    PACED = "paced"
    OLD = "only the old release's"
    NEW = "only the new release's"
    DURABLE = "durable"


_WEIGHTS = {
    Kind.PLAIN: 60, Kind.DELAYED: 15, Kind.FAILING: 8, Kind.HOPELESS: 3, Kind.CRASHING: 1,
    Kind.FEW: 3, Kind.PACED: 5, Kind.OLD: 6, Kind.NEW: 6, Kind.ONCE: 15,
}  # fmt: skip


def draw_kind(luck: Random, durable: float = 0.0) -> Kind:
    """Return a random kind; `durable` is the share of that one."""
    if durable and luck.random() < durable:
        return Kind.DURABLE
    (kind,) = luck.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
    return kind


def make_call(kind: Kind, number: int, luck: Random) -> Call[Any]:
    """Return a job of this kind."""
    match kind:
        case Kind.DELAYED:
            late = jobs.work.options(delay=luck.randint(20, DELAY_MS_MAX) / 1000)
            return late.call(number)
        case Kind.FAILING:
            return jobs.work.call(number, failures=luck.randint(1, 3))
        case Kind.HOPELESS:
            return jobs.hopeless.call(number)
        case Kind.CRASHING:
            return jobs.crashing.call(number)
        case Kind.FEW:
            return jobs.work.options(limits=(jobs.LIMIT,)).call(number, sleep_ms=10)
        case Kind.PACED:
            return jobs.work.options(queue=jobs.PACED_QUEUE).call(number)
        case Kind.DURABLE:
            return (jobs.durable.call if luck.random() < 0.5 else jobs.durable_tasks.call)(number)
        case Kind.OLD:
            return _of_release(luck, luck.choice(("dropped", "grown")), number=number)
        case Kind.NEW:
            if luck.random() < 0.5:
                return _of_release(luck, "added", number=number)
            return _of_release(luck, "grown", number=number, more=1)
        case _ if luck.random() < 0.003:
            return jobs.work.call(number, sleep_ms=LONG_MS)
        case _:
            work = jobs.work.options(max_attempts=1) if kind is Kind.ONCE else jobs.work
            return work.call(number, sleep_ms=luck.choice((0, 0, 0, 0, 5, 5, 50, 200)))


def _of_release(rng: Random, name: str, **args: object) -> Call[Any]:
    """Return a call as a program of that release would make it.

    It has many attempts, because each lost worker costs one.
    """
    limits = (jobs.LIMIT,) if rng.random() < 0.2 else ()
    options = JobOptions(queue=jobs.QUEUE, attempts_max=100, limits=limits)
    return Call(name, args, options, checked=True)
