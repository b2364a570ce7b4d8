"""The steward's in-memory copy of all schedules, and the watches that update it."""

import asyncio
from collections.abc import Callable

from attrs import evolve

from coord.client.concurrency.tasks import first_of
from coord.process.event_log import EventLog
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Overlap, Schedule
from coord.workers.schedules.scheduler.incomplete_actions import (
    find_abandoned_actions,
    find_undecided_actions,
    read_without_incomplete_edits,
)
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, active_job

YIELD_EVERY = 256  # schedules added before other tasks get a turn

log = EventLog("schedules")


class ScheduleCache:
    """The steward's copy of all schedules, kept up to date by watches and by its own steps.

    The cache holds the unfinished run and the last snapshot of each schedule, and may be slightly
    behind the store. That is safe, because each step requires that its snapshot is unchanged. After
    a step fails, the snapshot is read again.
    """

    def __init__(
        self,
        client: KeyStore,
        places: SchedulePlaces,
        look: Callable[[str], None],
        on_edit: Callable[[str, Schedule | None], None] = lambda name, schedule: None,
    ) -> None:
        """Create an empty cache; `follow` fills it.

        Args:
            client: the client for the watches.
            places: the keys of schedules.
            look: called with the name of each schedule to check: it is new, was edited, or
                something it may wait for has happened.
            on_edit: called with each new definition, and with None when one no longer applies.
        """
        self._client = client
        self._places = places
        self._request_check = look
        self._on_edit = on_edit
        self._queues: dict[str, str] = {}
        self._spec_revisions: dict[str, int] = {}
        self._backfill_revisions: dict[str, int] = {}
        self._queueing_schedules: set[str] = set()
        self._snapshots: dict[str, ScheduleSnapshot] = {}
        self._active_runs: dict[str, set[str]] = {}
        self.half_done: dict[str, int] = {}
        """The start revision of each abandoned bulk action that must still be rolled back."""
        self.undecided: dict[str, int] = {}
        """The same for running actions. Never mutated, since `holds_back` compares identity."""
        self._held_back: set[str] = set()
        self.loaded = asyncio.Event()
        """Set once a check has been requested for every stored schedule."""

    async def follow(self) -> None:
        """Read all schedules and follow their changes, until cancelled.

        Raises:
            Unavailable: the cluster cannot be reached.
        """
        client = self._client
        places = self._places
        async with (
            Mirror(client, places.open_actions) as actions,
            Mirror(client, places.schedule_uniques) as active_runs,
            Mirror(client, places.backfills) as backfills,
            Mirror(client, places.specs) as specs,
        ):
            self._update_actions(actions)
            for kv in active_runs.keys.values():
                self._add_active_run(kv)
            for number, kv in enumerate(list(specs.keys.values()), 1):
                self._update_spec(kv)
                if number % YIELD_EVERY == 0:
                    await asyncio.sleep(0)
            self.loaded.set()
            await first_of(
                _follow(actions, lambda _: self._update_actions(actions)),
                _follow(active_runs, self._on_active_run),
                _follow(backfills, self._on_backfill_event),
                _follow(specs, self._on_spec_event),
            )

    def queue_of(self, name: str) -> str | None:
        """Return the queue of a schedule; None if there is no such schedule."""
        return self._queues.get(name)

    def recall(self, name: str) -> ScheduleSnapshot | None:
        """Return the cached snapshot of a schedule; None if it must be read from the store."""
        snapshot = self._snapshots.get(name)
        if snapshot is None or snapshot.backfill is not None:  # its runs must be counted exactly
            return None
        return evolve(snapshot, active_run=min(self._active_runs.get(name, ()), default=None))

    def remember(self, known: ScheduleSnapshot) -> None:
        """Cache the snapshot of a schedule until the schedule changes or `forget` is called.

        A snapshot that is older than what the watches have reported is ignored. If it called for no
        step, no failed transaction would reveal that it is outdated, and the newer edit would never
        take effect.
        """
        name = known.schedule.name
        if (
            name in self._queues
            and not known.is_earlier
            and known.revision >= self._spec_revisions[name]
            and known.backfill_revision >= self._backfill_revisions.get(name, 0)
        ):
            self._queues[name] = known.schedule.queue
            self._snapshots[name] = known

    def forget(self, name: str) -> bool:
        """Drop the cached snapshot of a schedule, and return whether there was one."""
        return self._snapshots.pop(name, None) is not None

    async def holds_back(self, snapshot: ScheduleSnapshot, before: dict[str, int]) -> bool:
        """Tell whether a schedule must wait because a running bulk action has edited it.

        If so, the schedule is checked again when the action ends. `before` is the value that
        `find_undecided_actions` had before the schedule was read. It covers an action that was
        rolled back after the read.
        """
        if not (actions := before | self.undecided):
            return False
        if (
            await read_without_incomplete_edits(self._client, self._places, snapshot, actions)
            is snapshot
        ):
            return False
        if before is self.undecided:
            self._held_back.add(snapshot.schedule.name)
        else:  # the action may have ended already, and then no event would follow
            self._request_check(snapshot.schedule.name)
        return True

    def _update_actions(self, actions: Mirror) -> None:
        """Update the unfinished bulk actions, and recheck schedules that waited for them."""
        if (live_actions := find_undecided_actions(self._places, actions.keys)) != self.undecided:
            self.undecided = live_actions
            while self._held_back:
                self._request_check(self._held_back.pop())
        abandoned_actions = find_abandoned_actions(self._places, actions.keys)
        previously_abandoned = self.half_done
        self.half_done = {
            action: since for action, since in abandoned_actions.items() if since is not None
        }
        if start_revisions := [
            since for action, since in previously_abandoned.items() if action not in self.half_done
        ]:
            for name, revision in self._spec_revisions.items():
                if revision > min(start_revisions):  # the schedule may have waited for the rollback
                    self._request_check(name)

    def _on_spec_event(self, event: Event) -> None:
        if event.kind is EventKind.PUT:
            self._update_spec(event.kv)
        else:
            self._drop(self._name(event.kv, self._places.specs))

    def _update_spec(self, kv: KeyValue) -> None:
        """Cache a new or edited definition and request a check; log an invalid definition."""
        name = self._name(kv, self._places.specs)
        self._drop(name)
        schedule = decode_schedule(kv.value)
        if schedule is None or schedule.name != name:
            log.error("invalid schedule in the store", key=kv.key)
            return
        self._queues[name] = schedule.queue
        self._spec_revisions[name] = kv.mod_revision
        self._on_edit(name, schedule)
        if schedule.overlap not in (Overlap.SKIP, Overlap.ALLOW):
            self._queueing_schedules.add(name)
        self._request_check(name)

    def _drop(self, name: str) -> None:
        """Remove a schedule's definition and snapshot from the cache."""
        self._on_edit(name, None)
        self._queues.pop(name, None)
        self._spec_revisions.pop(name, None)
        self._snapshots.pop(name, None)
        self._queueing_schedules.discard(name)

    def _on_backfill_event(self, event: Event) -> None:
        """Drop the snapshot of a schedule whose backfill has changed.

        Request a check too, unless the backfill was deleted.
        """
        name = self._name(event.kv, self._places.backfills)
        self.forget(name)
        if event.kind is not EventKind.PUT:
            self._backfill_revisions.pop(name, None)
            return
        self._backfill_revisions[name] = event.kv.mod_revision
        if name in self._queues:
            self._request_check(name)

    def _on_active_run(self, event: Event) -> None:
        """Track the start or end of a run; at its end, check for runs that waited for it."""
        if event.kind is EventKind.PUT:
            self._add_active_run(event.kv)
            return
        name = self._schedule_of_run(event.kv)
        ended_run = active_job(self._places, name, event.kv)
        self._active_runs.get(name, set()).discard(ended_run or "")
        if not self._active_runs.get(name):
            self._active_runs.pop(name, None)
        if self._may_wait(name):
            self._request_check(name)

    def _may_wait(self, name: str) -> bool:
        """Tell whether a scheduled time or a backfill may be waiting for the end of a run."""
        snapshot = self._snapshots.get(name)
        if snapshot is None or snapshot.state is None:
            return name in self._queues
        is_behind = snapshot.state.is_last_run_for_the_past or bool(snapshot.state.owed)
        return name in self._queueing_schedules or snapshot.backfill is not None or is_behind

    def _add_active_run(self, kv: KeyValue) -> None:
        name = self._schedule_of_run(kv)
        job_id = active_job(self._places, name, kv)
        if job_id is not None:
            self._active_runs.setdefault(name, set()).add(job_id)

    def _schedule_of_run(self, kv: KeyValue) -> str:
        return self._name(kv, self._places.schedule_uniques).rpartition("/")[0]

    def _name(self, kv: KeyValue, prefix: bytes) -> str:
        return kv.key.removeprefix(prefix).decode(errors="replace")


async def _follow(mirror: Mirror, handle_event: Callable[[Event], None]) -> None:
    while True:
        for event in await mirror.change():
            handle_event(event)
