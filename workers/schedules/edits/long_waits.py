"""Warns of a `RunDone` that waits for the coming night, when the last one may be meant."""

import msgspec

from coord.durations import exact_text
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.conditions import RunDone
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.gates.upstream_times import awaited_due_times
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.schedules.schedule import Rule, Schedule
from coord.workers.timetable.ledger import Ledger
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.times import interval_start, next_due


class _Awaited(msgspec.Struct, frozen=True):
    rule: Rule


async def find_long_wait_warnings(
    client: KeyStore, places: Places, schedule: Schedule, now_unix_ms: int
) -> list[str]:
    """Return a warning for each schedule whose awaited run is due over half a day later."""
    leaves = schedule.pipeline.store_leaves if schedule.pipeline and not schedule.covers else ()
    names = sorted(
        {leaf.schedule for leaf in leaves if isinstance(leaf, RunDone) and leaf.same_day}
        - {schedule.name}
    )
    if not names or (due := next_due(schedule.rule, now_unix_ms)) is None:
        return []
    next_run = RunInfo(due, interval_start(schedule.rule, due), schedule.rule.zone)
    warnings = []
    with if_permitted():
        for name in names:
            upstream = await read_schedule_as(client, places, name, _Awaited)
            due_times = (
                awaited_due_times(next_run, Ledger([RuleVersion(upstream.rule)]), is_own=False)
                if upstream
                else []
            )
            if (wait_ms := max(due_times, default=due) - due) > DAY_MS // 2:
                warnings.append(
                    f"it waits {exact_text(wait_ms)} for the run of {name} of the same day. For "
                    f'the night before, write RunDone("{name}", same_day=False)'
                )
    return warnings
