"""Settles an action on many schedules that has failed, or whose process has died."""

from functools import partial

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse, Refused
from coord.process.lazy_log import LazyLog
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import Mirror
from coord.recipes.parts.timer import Timer
from coord.workers.schedules.changes.edits import EditAuthor, EditContext
from coord.workers.schedules.changes.kind import ScheduleKind
from coord.workers.schedules.changes.manual_runs import site_of
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.many.action_plans import (
    Planner,
)
from coord.workers.schedules.many.action_records import (
    ALL_OR_NOTHING,
    find_action,
    read_names,
    storing,
)
from coord.workers.schedules.many.action_work import ActionWork
from coord.workers.steward.chore import Tenure

log = LazyLog("schedules")


async def settle(context: EditContext, planner: Planner, action: str, since: int | None) -> bool:
    """Close the record of an action that was given up; return whether it is rolled back.

    Args:
        desk, planner: the space.
        action: its id.
        since: the revision after which its edits are rolled back; None if they stay.
    """
    at, cause = context.places, "it was not meant to take place as a whole"
    if since is not None:
        work = ActionWork(context, EditAuthor("undo", why=f"action {action} has failed"), None)
        decide = partial(planner.roll_back, action=action, since_revision=since)
        try:
            names = [*await read_names(context.client, at, action)]
            await work.each(names, lambda name: work.carry_out(context, name, decide))
            cause = ""
        except (Misuse, Refused) as error:  # such as for a role that may not edit schedules
            cause = str(error)
    steps: list[TxnOp] = [ops.delete(at.action_mark(action))]
    if record := await find_action(context.client, at, action):
        ended = replace(record, state="interrupted" if cause else "rolled back")
        steps.append(await storing(site_of(context), ended))
    # Its process may be rolling it back at the same time, and then has the last word.
    unsettled = [ops.exists(at.action_mark(action))] if cause else []
    if (await context.client.txn(unsettled, steps)).succeeded and cause:
        log.error("an action on many schedules is done only in part", id=action, cause=cause)
    return not cause


class AbandonedActionChore:
    """Settles the actions on many whose processes have died."""

    name = "abandoned actions"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Follow the actions that run, until cancelled.

        It needs no guard: a second steward that settles the same action changes nothing.
        """
        context = EditContext(tenure.client, at := SchedulePlaces(tenure.places), self._timer)
        async with Mirror(tenure.client, at.open_actions) as mirror:
            while True:
                for key, mark in dict(mirror.keys).items():
                    action = key.removeprefix(at.action_marks).decode(errors="replace")
                    is_alive = at.living_action(action) in mirror.keys
                    if key.startswith(at.action_marks) and not is_alive:
                        # A mark that is written later, by anybody, takes back no earlier edit.
                        since = mark.mod_revision if mark.value == ALL_OR_NOTHING else None
                        await settle(
                            context, Planner(context, ScheduleKind(context)), action, since
                        )
                await mirror.change()
