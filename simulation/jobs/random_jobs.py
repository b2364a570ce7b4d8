"""Random jobs for the plays, with short times, so that every case occurs."""

import msgspec

from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.job import Backoff, Job
from coord.workers.limits.rule import Rule
from simulation.jobs.play import FUNCTION, NAMES, QUEUES, PlannedJob
from simulation.recipes.actor import Actor

LIMITS = ("slots", "rate", "queue.other", "tenant.*", "tenant.a")
_BACKOFF = Backoff(base_ms=20, max_ms=150)


def plain(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    """Return a job of any priority that may have a delay, an expiry and time limits."""
    rng = actor.rng
    job = Job(
        FUNCTION,
        {"body": body},
        created_unix_ms=now_unix_ms,
        due_unix_ms=now_unix_ms + rng.randrange(1, 600) if rng.random() < 0.3 else 0,
        expires_unix_ms=now_unix_ms + rng.randrange(1, 900) if rng.random() < 0.15 else 0,
        attempts_max=rng.choice((1, 2, 3)),
        backoff=_BACKOFF,
        soft_limit_ms=rng.choice((0, 0, 100)),
        hard_limit_ms=rng.choice((0, 0, 200)),
        result_ttl_ms=rng.choice((0, 300, 1_500)),
    )
    return PlannedJob(rng.choice(QUEUES), job, rng.choice((4, 4, 4, 0, 9)))


def released(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    """Return a job of a function that not every worker knows."""
    request = plain(actor, body, now_unix_ms)
    job = msgspec.structs.replace(request.job, name=actor.rng.choice(NAMES))
    return PlannedJob(request.queue, job, request.priority)


def unique(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    """Return a job that may have a unique key, until its end or for a period."""
    request = plain(actor, body, now_unix_ms)
    rng = actor.rng
    if rng.random() < 0.2:
        return request
    policy = rng.choice(list(WhenTaken))
    if policy is WhenTaken.DEBOUNCE:  # alike enough to join each other
        job = msgspec.structs.replace(request.job, unique=rng.choice("addd"), attempts_max=3)
        return PlannedJob(QUEUES[0], job, when_taken=policy)
    until = now_unix_ms + rng.randrange(1, 500) if rng.random() < 0.4 else 0
    changes = {"unique": rng.choice("abc"), "unique_until_unix_ms": until}
    job = msgspec.structs.replace(request.job, **changes)
    return PlannedJob(request.queue, job, request.priority, policy)


def limited(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    """Return a job that may be under limits."""
    request = plain(actor, body, now_unix_ms)
    rng = actor.rng
    names = ("slots", "rate", f"tenant.{rng.choice('abc')}")
    limits = tuple(rng.sample(names, rng.randint(0, len(names))))
    job = msgspec.structs.replace(request.job, limits=limits)
    return PlannedJob(request.queue, job, request.priority)


def rule(actor: Actor) -> Rule:
    """Return the rule of a limit."""
    rng = actor.rng
    concurrency, rate = rng.choice(((1, 0), (3, 0), (0, 4), (2, 6)))
    return Rule(concurrency, rate, period_ms=200, burst=rng.choice((0, 2)))
