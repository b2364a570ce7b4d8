"""Declares the schedules of an application."""

from typing import (
    Any,
)

import msgspec
from attrs import evolve

from coord.workers.app.call import Call, hooked
from coord.workers.app.hooks import Hooks
from coord.workers.app.stages import changed_calls
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable
from coord.workers.facade.stores import Stores
from coord.workers.jobs.encoded import is_marked
from coord.workers.jobs.headers import TRACE_HEADERS
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.schedule import Schedule, When, rule_of, schedule_for


class Schedules(Stores):
    """The methods of `App` that declare schedules."""

    async def schedule_async(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        *,
        zone: str = "UTC",
        by: str = "",
        why: str = "",
        **settings: Any,
    ) -> int:
        """Enqueue a call, or start a pipeline, whenever it is due.

        Programs can call this at every start: an unchanged schedule stays as it is, and a paused
        one stays paused unless `paused` is given.

        Args:
            name: the name of the schedule; an existing one is replaced.
            when: a cron line such as "0 3 * * *", a timedelta for an interval, a datetime for a
                single time, or a rule.
            call: a pipeline, or a job with its options. The overlap policy replaces its unique key.
            zone: the time zone of a cron line.
            by: who changes the schedule, for the history; by default, the user of the cluster or
                of this process.
            why: the reason, for the history.
            settings: `overlap`, `catch_up`, `jitter_ms` and other fields of Schedule.

        Returns:
            The current revision of the schedule.

        Raises:
            Misuse: the schedule is invalid, or would never be due; nothing was changed.
        """
        from coord.workers.schedules.store import ScheduleStore  # late, as in `Stores`

        rule, hooks = rule_of(when, zone), (*self.hooks, _Untraced()) if self.hooks else ()
        if isinstance(call, Pipeline):
            schedule = Schedule.of_pipeline(name, self._prepared(call, hooks), rule, **settings)
        else:
            call = evolve(hooked(call, hooks), codecs=call.codecs or self.codecs)
            schedule = schedule_for(name, rule, call.new_job(0), **settings)
        store = await self.store()
        schedules = ScheduleStore(store.client, self.places, self.timer)
        found = await schedules.get(name)
        if found is not None and found.schedule.paused and "paused" not in settings:
            schedule = msgspec.structs.replace(schedule, paused=True)
        if (
            found is not None
            and self.codecs
            and _same_decoded(self.codecs, found.schedule, schedule)
        ):
            schedule = found.schedule  # each encryption gives other bytes
        return await schedules.set(schedule, by=by, why=why)

    def schedule(self, name: str, when: When, call: Call[Any] | Pipeline, **settings: Any) -> int:
        """Enqueue a call whenever it is due, blocking; see `schedule_async`."""
        return self.wait(self.schedule_async(name, when, call, **settings))


class _Untraced(Hooks):
    """Keeps the trace of the program that sets a schedule from all its future jobs."""

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        headers = call.options.headers
        kept = {name: headers[name] for name in headers if name not in TRACE_HEADERS}
        return evolve(call, options=evolve(call.options, headers=kept))


def _same_decoded(codecs: Codecs, one: Schedule, other: Schedule) -> bool:
    """Tell whether two schedules have the same arguments, codecs and everything else."""

    def decoded(job: Any, *_: object) -> Any:
        marks = {name: True for name in job.args if is_marked([name])}
        return msgspec.structs.replace(job, args=codecs.decode_args(job.name, job.args) | marks)

    def opened(each: Schedule) -> Schedule:
        pipeline = None if each.pipeline is None else changed_calls(each.pipeline, decoded)
        return msgspec.structs.replace(each, job=decoded(each.job), pipeline=pipeline)

    try:
        return opened(one).says_the_same(opened(other))
    except Undecodable:  # its key is gone, so it has to be replaced
        return False
