"""Commits the edits of a bulk action, several at a time."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

from attrs import Factory, define, evolve

from coord.errors import Refused
from coord.recipes.errors import Contended
from coord.workers.errors import ScheduleChanged
from coord.workers.jobs.concurrently import AT_ONCE, with_each
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.schedules.bulk_actions.action_plans import (
    Decision,
    Planned,
    plan_schedule,
)
from coord.workers.schedules.bulk_actions.action_records import (
    OpenAction,
)
from coord.workers.schedules.edits.edits import EditAuthor, EditContext
from coord.workers.schedules.manual_runs import single_run

type Progress = Callable[[int, int], object]
"""Called with the number of finished schedules and the total number."""
type Confirmed = Mapping[str, tuple[object, ...]]
"""The `Planned.target` that a person has confirmed for each schedule."""


@define
class ActionWork:
    """The progress of a running action.

    Attributes:
        context, signed: the context and the author of its edits.
        opened: its stored record. If this is None, `context` names no action.
        plans: the last plan for each schedule.
        confirmed: if given, a schedule whose plan differs from this is not changed.
        changed: the schedules that were, or may have been, edited or run.
        revisions: the new revision of each edited schedule.
        started: the ID of the run that was started for each schedule.
    """

    context: EditContext
    author: EditAuthor
    opened: OpenAction | None
    plans: dict[str, Planned] = Factory(dict)
    confirmed: Confirmed | None = None
    changed: set[str] = Factory(set)
    revisions: dict[str, int] = Factory(dict)
    started: dict[str, str] = Factory(dict)

    async def carry_out(
        self, context: EditContext, name: str, decide: Decision, plan: Planned | None = None
    ) -> int:
        """Edit or run one schedule and return its revision; plan again after a concurrent edit."""
        for _ in range(TRIES_MAX):
            self.plans[name] = plan = plan or await plan_schedule(context, name, decide)
            if plan.error is not None:
                raise plan.error
            if self.confirmed is not None and plan.target != self.confirmed.get(name, ()):
                raise Refused("it has changed since the plan was confirmed; check it and try again")
            if plan.left and not plan.withdraws:
                return plan.revision
            if plan.what == "run":
                required = None if self.confirmed is None else plan.revision
                self.started[name] = str(await single_run.run(context, name, revision=required))
                self.changed.add(name)
                return plan.revision
            author = evolve(
                self.author, what=plan.what, restores=plan.restores,
                until_unix_ms=plan.until_unix_ms, withdraws=plan.withdraws, imported=plan.imported,
                next_period=plan.next_period, guards=plan.guards, source=plan.source,
                row_key=plan.row_key, sends_again=plan.sends_to == "everybody",
                changes_recipients=plan.changes_recipients,
            )  # fmt: skip
            with suppress(ScheduleChanged):
                revision = await context.put(name, author, plan.after, plan.revision)
                if revision != plan.revision:
                    self.changed.add(name)
                    self.revisions[name] = revision
                return revision
            plan = None
        raise Contended

    async def each(
        self,
        names: Sequence[str],
        step: Callable[[str], Awaitable[object]],
        progress: Progress | None = None,
    ) -> None:
        """Call `step` for each schedule in concurrent batches, and keep the action alive."""
        for offset in range(0, len(names), AT_ONCE):
            if self.opened and offset:
                await self.opened.keep_alive()
            await with_each(names[offset : offset + AT_ONCE], step)
            if progress:
                progress(min(offset + AT_ONCE, len(names)), len(names))
