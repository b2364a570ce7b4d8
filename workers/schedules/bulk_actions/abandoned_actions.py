"""Cleans up after a bulk action that has failed, or whose process has died."""

from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.process.event_log import EventLog
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.schedules.bulk_actions.action_plans import Planner
from coord.workers.schedules.bulk_actions.action_records import (
    ActionState,
    build_store_record_op,
    find_action,
    read_names,
)
from coord.workers.schedules.bulk_actions.action_work import ActionWork
from coord.workers.schedules.edits.edits import EditAuthor, EditContext
from coord.workers.schedules.edits.history import read_history
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.scheduler.incomplete_actions import find_abandoned_actions
from coord.workers.steward.chore import Tenure

log = EventLog("schedules")


async def settle(context: EditContext, planner: Planner, action: str, since: int | None) -> bool:
    """Roll back an abandoned action if needed and close it; return whether it was rolled back.

    Args:
        context, planner: the space.
        action: its id.
        since: the revision after which its edits are rolled back; None if they stay.
    """
    places = context.places
    state: ActionState = "interrupted"
    steps: list[TxnOp] = [ops.delete(places.action_mark(action))]
    if since is not None:
        author = EditAuthor("undo", why=f"action {action} has failed", rolls_back=action)
        work = ActionWork(context, author, None)
        decide = partial(planner.roll_back, action=action, since_revision=since)

        async def roll_back(name: str) -> None:
            await work.carry_out(context, name, decide)
            await _erase_if_never_used(context, name, action)

        try:
            await work.each([*await read_names(context.client, places, action)], roll_back)
            state = "rolled back"
        except (Misuse, Refused) as error:  # such as for a role that may not edit schedules
            log.error("a bulk action on schedules is incomplete", id=action, cause=str(error))
            if error.code is ErrorCode.PERMISSION_DENIED:
                steps = []  # its mark stays, for the doctor and for the next editor
    record = await find_action(context.client, places, action)
    # The action's own process may be rolling it back concurrently. The guard keeps "interrupted"
    # from overwriting its "rolled back".
    guards = [ops.exists(places.action_mark(action))] if state == "interrupted" else []

    async def close() -> None:
        job_space = context.job_space
        puts = (
            [await build_store_record_op(job_space, replace(record, state=state))] if record else []
        )
        with if_permitted():
            await context.client.txn(guards, [*steps, *puts])

    await context.job_space.leases.retrying(close)
    return state == "rolled back"


async def _erase_if_never_used(context: EditContext, name: str, action: str) -> None:
    """Delete the state and history of a schedule that a failed action created, unless it ran."""
    client = context.client
    places = context.places
    history = await read_history(client, places, name)
    if len(history) == 2 and history[0].edit.action == action and not history[1].edit.schedule:
        guards = [ops.missing(places.spec(name)), ops.missing(places.fired_runs(name), prefix=True)]
        # With a state but no definition, the schedule would be listed as removed.
        await client.txn(guards, [ops.delete(places.state(name))])
        with if_permitted():
            await client.txn(guards, [ops.delete(places.history(name), prefix=True)])


async def read_abandoned(client: KeyStore, places: SchedulePlaces) -> dict[str, int | None]:
    """Return each abandoned action with the revision to roll back to, or None to keep it."""
    return find_abandoned_actions(
        places, (await read_all(client, places.open_actions, prefix=True))[0]
    )


async def settle_abandoned(context: EditContext, planner: Planner) -> None:
    """Roll back or close the actions whose processes have died, as far as the role allows."""
    for action, since in (await read_abandoned(context.client, context.places)).items():
        await settle(context, planner, action, since)


async def settle_new(
    context: EditContext, abandoned_actions: Mapping[str, int | None], tried: set[str]
) -> None:
    """Settle the abandoned actions that are not in `tried`, and update that set."""
    for action, since in abandoned_actions.items():
        if action not in tried:
            with if_permitted():
                await settle(context, Planner(context, ScheduleKind(context)), action, since)
            tried.add(action)
    tried.intersection_update(abandoned_actions)


class AbandonedActionChore:
    """The chore that rolls back or closes bulk actions whose processes have died."""

    name = "abandoned actions"

    async def run(self, tenure: Tenure) -> None:
        """Follow the actions that run, until cancelled.

        It needs no guard: a second steward that settles the same action changes nothing.
        """
        places = SchedulePlaces(tenure.places)
        context = EditContext(tenure.job_space)
        tried: set[str] = set()
        async with Mirror(tenure.client, places.open_actions) as mirror:
            while True:
                await settle_new(context, find_abandoned_actions(places, mirror.keys), tried)
                await mirror.change()
