"""Finds the schedules whose runs keep starting but never succeed, however they end."""

from collections import Counter
from collections.abc import Sequence
from functools import partial

from coord.client import ops
from coord.doctor.finding import Subject, see
from coord.protocol.requests import Range
from coord.recipes.parts.paging import read_each, read_keys
from coord.workers.doctor.backlog import Backlog
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import INCOMPLETE, RunOutcome
from coord.workers.schedules.schedule import decode
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import read_fired

RUNS_IN_A_ROW = 3
_RUNS_READ = 100
_PAGE_KEYS = 10_000


async def read_failing_schedules(job_space: JobSpace, schedules: Sequence[Listed]) -> list[Backlog]:
    """Return a backlog for each active schedule whose last runs have all been unsuccessful."""
    active = [
        listed
        for listed in schedules
        if listed.state.firings >= RUNS_IN_A_ROW and listed.next_unix_ms is not None
        if not listed.schedule.paused
    ]
    if not active:
        return []
    with if_permitted():
        counts = await _count_unsuccessful(job_space)
        candidates = [
            listed
            for listed in active
            if counts[job_space.places.run_outcomes(listed.schedule.name)] >= RUNS_IN_A_ROW
        ]
        streaks = await with_each(candidates, partial(_read_failure_streak, job_space))
        return list(filter(None, streaks))
    return []


async def _count_unsuccessful(job_space: JobSpace) -> Counter[bytes]:
    """Count failed, cancelled and expired runs by the prefix of their schedule's outcomes.

    One filtered scan covers all schedules, so a healthy schedule needs no read of its own.
    """
    prefix = job_space.places.run_outcomes("").removesuffix(b"/")
    counts = Counter[bytes]()
    for state in (b"failed", b"cancelled", b"expired"):
        start = prefix
        while True:
            read = Range(
                start, ops.prefix_end(prefix), _PAGE_KEYS, keys_only=True,
                value_prefix=b'{"state":"%s"' % state,
            )  # fmt: skip
            (page,) = await read_each(job_space.client, [read])
            counts.update(kv.key[: kv.key.rindex(b"/") + 1] for kv in page.kvs)
            if not (page.more and page.kvs):
                break
            start = ops.key_after(page.kvs[-1].key)
    return counts


async def _read_failure_streak(job_space: JobSpace, listed: Listed) -> Backlog | None:
    """Return a backlog if a schedule's last `RUNS_IN_A_ROW` or more runs did not succeed."""
    name = listed.schedule.name
    first_number = max(0, listed.state.firings - _RUNS_READ)
    runs = list(reversed(await read_fired(job_space.client, job_space.places, name, first_number)))
    kvs = await read_keys(
        job_space.client, [job_space.places.run_outcome(name, run.number) for run in runs]
    )
    streak = list[RunOutcome]()
    subjects = list[str]()
    for run, kv in zip(runs, kvs, strict=True):
        outcome = decode(kv.value, RunOutcome) if kv else None
        if outcome and (outcome.state in ("done", "sending", *INCOMPLETE) or outcome._is_rejected):
            break
        if outcome and not run.firing.is_for_the_past:  # a cancelled backfill is not an outage
            streak.append(outcome)
            subjects += [f"pipeline {run.job_id}"] if listed.schedule.pipeline else []
    states = Counter(outcome.state for outcome in streak)
    if len(streak) < RUNS_IN_A_ROW or states.keys() == {"expired"}:  # `missed_runs` reports those
        return None
    outcomes_text = ", ".join(f"{count} {state}" for state, count in states.most_common())
    return Backlog(
        Subject("schedule", name), "failing", "no run has succeeded", streak[-1].ended_unix_ms,
        patience_ms=0, why=f"its last runs ended as {outcomes_text}",
        remedy=see(f"schedule runs {name}"), detail=streak[0].error, awaits=tuple(subjects),
    )  # fmt: skip
