"""Guesses from timing which run a job without a partition belongs to.

FROZEN: released programs depend on these rules. Add none; the exact rule is in `gates.partitions`.

Jobs count since the stage last stopped waiting in any run of its schedule; see `gates.windows`.
A straggler is a job that succeeds soon after a stage has opened.

If a duplicate job completes a count, the real last job succeeds after the opening. If it were
counted for the next run, that run would open too early as well, and so would all later runs.

Until `Opening.closes_unix_ms`, such jobs belong to the run that has opened. A stage without a
`gate_timeout` has not said when its count ends, and they may also be early ones of the next run.
Until `Opening.unsure_unix_ms`, two signs therefore decide: they are fewer than a whole count, and
the stage has had to wait for jobs before.

    both signs   they belong to the run that has opened, and outdate it
    one sign     the next run counts them, but they outdate this one, and the doctor warns
    neither      they are early jobs of the next run

That is a guess, so it must not starve the next run: once that has waited for a whole interval, it
counts them after all, and the doctor warns.

Where a count starts and ends:

- The first run counts from when the schedule was created. If a role for some schedules creates it
  while no worker is running, jobs count only by their stored results until a worker starts.
- A stage that times out, is cancelled or is marked as done at its gate also starts a new count. A
  repair of that stage keeps its own count.
- A repair or a delayed run takes only as many later jobs as it still needs. If the newest run has
  no jobs of its own, it takes all of the later jobs.
- A stage that has opened does not wait again when its run is repeated. Neither does a backfill of a
  time before the last opening, or before the schedule was created.
- Stragglers belong to the run if they succeed before the `gate_timeout`, and in the first half of
  the following interval. Without a timeout, that lasts for a quarter of the interval, provided that
  the stage had to wait or follows a day without a run.
- Later jobs, and those of a night without a run, count for the next run.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.process.event_log import EventLog
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.gates.conditions import (
    Leaf,
    LeafState,
    QueueSize,
    timeout_ms,
)
from coord.workers.gates.counts import (
    read_last_success_unix_ms,
    read_recent_successes,
    read_successes_after,
    read_totals,
)
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.gates.windows import (
    CountedLeaf,
    Mark,
    Opening,
    StoredMark,
    count,
    mark_key,
    opening_key,
    read_mark,
    success_queues,
)
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Stage

_REQUESTED_CAUSES = ("run", "backfill")
_PAST_TIME_TEXT = "not counted again for a past due time"

log = EventLog("pipelines")


@frozen
class _CountEnd:
    """How long later successes would still belong to a run if its stage opened now.

    Attributes:
        closes_unix_ms, unsure_unix_ms: the values for the stage's `Opening`.
        lasted_ms: the value for the stage's `Mark`.
        is_overdrawn: whether the stage waited for a job that may belong to the next run.
    """

    closes_unix_ms: int = 0
    unsure_unix_ms: int = 0
    lasted_ms: int = 0
    is_overdrawn: bool = False

    @property
    def unix_ms(self) -> int:
        """The time after which no success can belong to the run."""
        return max(self.closes_unix_ms, self.unsure_unix_ms)


class LegacyCounts:
    """Counts the jobs of unpartitioned queues for scheduled runs. Only the steward writes.

    A stage's `Mark` records how many successes its runs have consumed so far; the next run counts
    from there. An `Opening` records that a stage stopped waiting for one scheduled time, whether it
    opened or not. A leaf is a single condition of a gate.
    """

    def __init__(
        self, client: KeyStore, places: Places, rules: RuleVersions, *, is_steward: bool
    ) -> None:
        self._client = client
        self._places = places
        self._rules = rules
        self._is_steward = is_steward
        self._warned: set[tuple[str, str]] = set()

    async def mark(
        self,
        run: Run,
        info: RunInfo,
        stage: Stage,
        count_leaves: Sequence[CountedLeaf],
        now_unix_ms: int,
    ) -> StoredMark:
        """Read the mark from which a stage counts. Call this before reading the conditions."""
        if self._is_steward and not run.is_partial:
            self._warn_once(info.schedule, count_leaves)
            await self._inherit_mark(run, info, stage.name, count_leaves, now_unix_ms)
        return await self._read_settled_mark(info, stage.name, count_leaves, now_unix_ms)

    def _warn_once(self, schedule: str, count_leaves: Sequence[CountedLeaf]) -> None:
        for queue in success_queues(count_leaves):
            if (schedule, queue) not in self._warned:
                self._warned.add((schedule, queue))
                log.warning(
                    "a gate counts jobs that have no partition, so coord has to guess which run "
                    "each job belongs to. Declare them with partition='{day}/{source}'",
                    schedule=schedule,
                    queue=queue,
                )

    async def _read_settled_mark(
        self, info: RunInfo, stage: str, count_leaves: Sequence[CountedLeaf], now_unix_ms: int
    ) -> StoredMark:
        """Read a stage's mark, advanced past the last opening's stragglers if they are final.

        The steward also stores the advanced mark.
        """
        key = mark_key(self._places, info.schedule, stage)
        get_start = partial(self._read_count_start, info)
        while True:
            stored_mark = await read_mark(
                self._client,
                self._places,
                key,
                count_leaves,
                get_start,
                is_steward=self._is_steward,
            )
            last_key = opening_key(self._places, info.schedule, stored_mark.mark.number, stage)
            kv = only(await self._client.get(last_key))
            last_opening = decode_as(kv.value, Opening) if kv else None
            if not (kv and last_opening and 0 < last_opening.ends_unix_ms <= now_unix_ms):
                return stored_mark
            stragglers = await find_stragglers(
                self._client, self._places, count_leaves, stored_mark.mark, last_opening
            )
            mark = stragglers.mark
            if stragglers.are_carried:
                mark = replace(mark, carried_unix_ms=now_unix_ms)
            if not self._is_steward:
                return evolve(stored_mark, mark=mark)
            opened_revision = last_opening.opened_revision or kv.mod_revision
            last_opening = replace(
                _without_straggler_period(last_opening),
                opened_revision=opened_revision,
                is_overtaken=stragglers.revision > opened_revision,
            )
            # Another run of the schedule may advance the mark concurrently, or a repair may rewrite
            # the opening. The guards keep the stragglers from being consumed twice; the loop reads
            # again.
            guards = [stored_mark.unchanged, ops.modified(last_key, "==", kv.mod_revision)]
            await self._client.txn(
                guards, [stored_mark.build_replace_op(mark), last_opening.put(last_key)]
            )

    async def _inherit_mark(
        self,
        run: Run,
        info: RunInfo,
        stage: str,
        count_leaves: Sequence[CountedLeaf],
        now_unix_ms: int,
    ) -> None:
        """Copy a renamed stage's mark, if it is for the previous scheduled time or a later run."""
        prefix = mark_key(self._places, info.schedule, "")
        mark_kvs = (await self._client.get(prefix, prefix=True)).kvs
        kv_by_stage = {kv.key.removeprefix(prefix).decode(): kv for kv in mark_kvs}
        own_kv = kv_by_stage.get(stage)
        mark = decode_as(own_kv.value, Mark) if own_kv else None
        counted_until = mark.number if mark else 0
        for name, kv in kv_by_stage.items():
            former_mark = None if name in run.stages else decode_as(kv.value, Mark)
            if not former_mark or former_mark.number <= counted_until:
                continue
            if sorted(former_mark.done) != success_queues(count_leaves):
                continue
            # The stage's last opening is stored under its former name.
            stored_mark = await self._read_settled_mark(info, name, count_leaves, now_unix_ms)
            if (
                stored_mark.mark.number == info.previous_unix_ms
                or stored_mark.mark.number > info.due_unix_ms
            ):
                key = mark_key(self._places, info.schedule, stage)
                inherited_mark = StoredMark(
                    key, stored_mark.mark, own_kv.mod_revision if own_kv else 0
                )
                await self._client.txn(
                    [inherited_mark.unchanged], [inherited_mark.build_replace_op(stored_mark.mark)]
                )
                return

    async def _compute_count_end(
        self,
        run: Run,
        info: RunInfo,
        stage: Stage,
        count_leaves: Sequence[CountedLeaf],
        mark: Mark,
        now_unix_ms: int,
    ) -> _CountEnd:
        """Return how long later successes still belong to a run if its stage opens now.

        Counting closes at the `gate_timeout`. Without one, all of the run's jobs may have finished
        before it started, so the period is only certain if the stage waited for a job, or counted
        the jobs of a scheduled time that had no run. The second half of an interval always belongs
        to the next run.
        """
        wait_start_ms = _get_wait_start_unix_ms(run, stage)
        interval_ms = info.due_unix_ms - info.previous_unix_ms
        halfway_ms = _compute_halfway_unix_ms(info)
        if stage.gate_timeout:
            return _CountEnd(min(wait_start_ms + timeout_ms(stage.gate_timeout), halfway_ms))
        if not (queues := success_queues(count_leaves)):
            return _CountEnd()
        grace_end_ms = min(now_unix_ms + interval_ms // 4, halfway_ms)
        unsure_end_ms = min(max(grace_end_ms, info.due_unix_ms + mark.lasted_ms), halfway_ms)
        last_success_ms = max(
            [await read_last_success_unix_ms(self._client, self._places, queue) for queue in queues]
        )
        if last_success_ms > wait_start_ms:
            lasted_ms = grace_end_ms - info.due_unix_ms if grace_end_ms > now_unix_ms else 0
            return _CountEnd(
                grace_end_ms, unsure_end_ms, lasted_ms, is_overdrawn=last_success_ms > halfway_ms
            )
        follows_hole = mark.number < info.previous_unix_ms
        return _CountEnd(grace_end_ms if follows_hole else 0, unsure_end_ms)

    async def _read_count_start(self, info: RunInfo) -> tuple[int, int]:
        """Return the time from which a new mark counts, and the schedule's creation time."""
        history = RunHistory(self._client, self._places, info.schedule, self._rules)
        created_unix_ms = await history.created_unix_ms()
        key = self._places.run_outcome(info.schedule, info.number - 1)
        kv = only(await self._client.get(key))
        previous_outcome = decode_as(kv.value, RunOutcome) if kv else None
        since_unix_ms = (
            previous_outcome.ended_unix_ms if previous_outcome else info.previous_unix_ms
        )
        return max(since_unix_ms, created_unix_ms - 1), created_unix_ms

    async def _find_renamed_opening(self, run: Run, info: RunInfo) -> Opening | None:
        """Return an `Opening` for this scheduled time under a stage name that the run lacks."""
        prefix = opening_key(self._places, info.schedule, info.due_unix_ms)
        kvs = (await self._client.get(prefix, prefix=True)).kvs if not run.is_partial else ()
        former_kvs = (kv for kv in kvs if kv.key.removeprefix(prefix).decode() not in run.stages)
        opening = next(filter(None, (decode_as(kv.value, Opening) for kv in former_kvs)), None)
        return opening and _without_straggler_period(opening)

    async def _compute_late_run_share(
        self,
        info: RunInfo,
        count_leaves: Sequence[CountedLeaf],
        previous_wait: Opening,
        available_counts: Mapping[str, int],
        revision: int,
    ) -> tuple[dict[str, int], int]:
        """Return how many uncounted successes a late run takes, and up to which revision.

        The run's own jobs are those enqueued before its earlier wait ended, or before the last
        success in the first half of the interval. From the other jobs, it takes as many as it
        lacks. If it has no jobs of its own, it takes all, because its whole batch may have been
        late.
        """
        recent_by_queue = {
            queue: (await read_recent_successes(self._client, self._places, queue, revision))[
                -number:
            ]
            for queue, number in available_counts.items()
            if number > 0
        }
        timely_successes = (
            success
            for queue_successes in recent_by_queue.values()
            for success in queue_successes
            if success.unix_ms <= _compute_halfway_unix_ms(info)
        )
        cutoff_revision = max(
            [previous_wait.revisions[1], *(success.revision for success in timely_successes)]
        )
        taken_counts = dict(available_counts)
        for queue, successes in recent_by_queue.items():
            later_count = sum(success.enqueued_revision > cutoff_revision for success in successes)
            if previous_wait.done.get(queue) or later_count < len(successes):
                wanted_count = max(
                    available_counts[queue] - later_count,
                    _count_missing_successes(count_leaves, previous_wait, queue),
                )
                taken_counts[queue] = min(available_counts[queue], wanted_count)
        return taken_counts, revision if taken_counts == available_counts else cutoff_revision

    async def observe(
        self,
        run: Run,
        info: RunInfo,
        stage: Stage,
        count_leaves: Sequence[CountedLeaf],
        stored_mark: StoredMark,
        observation: StageObservation,
        opening: Opening,
    ) -> StageObservation:
        """Add a stage's job counts to an observation, with transactions that consume them.

        `opening` is the record to store if the stage opens now.
        """
        key = opening_key(self._places, info.schedule, info.due_unix_ms, stage.name)
        opening_txn = PendingTxn((), (opening.put(key),))
        now_unix_ms = opening.unix_ms
        mark = stored_mark.mark
        kv = only(await self._client.get(key))
        earlier_opening = decode_as(kv.value, Opening) if kv else None
        # A past run is for an earlier scheduled time than the mark has reached.
        is_past = info.due_unix_ms < mark.number
        is_repair = run.retries or info.cause in _REQUESTED_CAUSES
        if earlier_opening is None and is_repair:
            earlier_opening = await self._find_renamed_opening(run, info)
        # Determine how long stragglers would belong to this run.
        count_end = (
            _CountEnd(earlier_opening.closes_unix_ms, earlier_opening.unsure_unix_ms)
            if earlier_opening
            else _CountEnd()
        )
        if not (is_past or (earlier_opening and earlier_opening.is_open)):
            count_end = await self._compute_count_end(
                run, info, stage, count_leaves, mark, now_unix_ms
            )
        if count_end.unix_ms > now_unix_ms or (earlier_opening and earlier_opening.ends_unix_ms):
            opening = replace(
                opening,
                closes_unix_ms=count_end.closes_unix_ms,
                unsure_unix_ms=count_end.unsure_unix_ms,
            )
            opening_txn = PendingTxn((), (opening.put(key),))
        # A stage that has opened for this time, or the repair of a past time, does not wait again.
        is_already_counted = earlier_opening.is_open if earlier_opening else (is_past and is_repair)
        if is_already_counted:
            states = dict(observation.states)
            states.update((leaf, LeafState(1, 1, by=_PAST_TIME_TEXT)) for leaf in count_leaves)
            return evolve(
                observation, states=states, opening=opening_txn, counted=frozenset(count_leaves)
            )
        # After waiting a whole interval, count the jobs that were guessed to be stragglers.
        if mark.guessed and not (is_past or stage.gate_timeout):
            guess_expiry_ms = (
                _get_wait_start_unix_ms(run, stage) + info.due_unix_ms - info.previous_unix_ms
            )
            if guess_expiry_ms <= now_unix_ms:
                mark = without_guess(mark, now_unix_ms)
            else:
                observation = evolve(
                    observation,
                    wake_unix_ms=min(guess_expiry_ms, observation.wake_unix_ms or guess_expiry_ms),
                )
        # Count the successes since the mark, and decide how many of them this run takes.
        counts = await count(
            client=self._client,
            places=self._places,
            count_leaves=count_leaves,
            mark=mark,
            revision=observation.revision,
            earlier=earlier_opening,
        )
        previous_wait = earlier_opening or Opening(
            0, revisions=(mark.revision, observation.revision)
        )
        taken_counts = {queue: total - mark.done[queue] for queue, total in counts.totals.items()}
        # A requested run may also consume the jobs of later missed times, whose runs must then not
        # wait for those jobs.
        has_surplus = any(
            taken_counts[queue] > _count_missing_successes(count_leaves, previous_wait, queue)
            for queue in taken_counts
        )
        is_late = (
            info.cause in _REQUESTED_CAUSES and not is_past and count_end.unix_ms <= now_unix_ms
        )
        revision = mark.revision if is_past else observation.revision
        # Take only what is lacking. The remaining successes belong to later scheduled times.
        if is_past:
            taken_counts = {
                queue: min(
                    taken_counts[queue],
                    _count_missing_successes(count_leaves, previous_wait, queue),
                )
                for queue in taken_counts
            }
        elif earlier_opening or (
            info.cause not in _REQUESTED_CAUSES
            and run.started_unix_ms > _compute_halfway_unix_ms(info)
        ):
            own_wait = earlier_opening or Opening(0)
            taken_counts, revision = await self._compute_late_run_share(
                info, count_leaves, own_wait, taken_counts, revision
            )
        # Build the transactions that consume them when the stage stops waiting.
        done_counts = {
            queue: previous_wait.done.get(queue, 0) + taken_counts[queue] for queue in taken_counts
        }
        revisions = (
            previous_wait.revisions
            if is_past
            else (previous_wait.revisions[0], observation.revision)
        )
        counted_until = (
            now_unix_ms if is_late and has_surplus and revision == observation.revision else 0
        )
        advanced_mark = replace(
            mark,
            revision=max(mark.revision, revision),
            done={queue: mark.done[queue] + taken_counts[queue] for queue in taken_counts},
            number=max(mark.number, info.due_unix_ms, counted_until),
            lasted_ms=max(mark.lasted_ms, count_end.lasted_ms),
            guessed=mark.guessed if is_past else {},
        )
        opening_mark = (
            replace(advanced_mark, carried_unix_ms=now_unix_ms)
            if count_end.is_overdrawn
            else advanced_mark
        )
        close_op = Opening(now_unix_ms, False, done_counts, revisions).put(key)
        # All runs of a schedule share the stage's mark. Both transactions require it to be
        # unchanged, so two concurrent runs cannot consume the same successes.
        closing_txn = PendingTxn(
            (stored_mark.unchanged,), (stored_mark.build_replace_op(advanced_mark), close_op)
        )
        return evolve(
            observation,
            states={**observation.states, **counts.states},
            guards=(*observation.guards, *counts.guards),
            opening=PendingTxn(
                (stored_mark.unchanged,),
                (stored_mark.build_replace_op(opening_mark), *opening_txn.ops),
            ),
            skipping=closing_txn,
            closing=closing_txn,
            counted=frozenset(count_leaves),
        )


def _compute_halfway_unix_ms(info: RunInfo) -> int:
    """Return the time half an interval after a run's scheduled time."""
    return info.due_unix_ms + (info.due_unix_ms - info.previous_unix_ms) // 2


def _get_wait_start_unix_ms(run: Run, stage: Stage) -> int:
    return max(run.stages[name].since_unix_ms for name in (stage.name, *stage.awaits))


def _count_missing_successes(
    count_leaves: Sequence[CountedLeaf], previous_wait: Opening, queue: str
) -> int:
    sizes = (leaf for leaf in count_leaves if isinstance(leaf, QueueSize) and leaf.place == "done")
    return max(
        0,
        max(leaf.at_least for leaf in sizes if leaf.queue == queue)
        - previous_wait.done.get(queue, 0),
    )


def _without_straggler_period(opening: Opening) -> Opening:
    return replace(opening, closes_unix_ms=0, unsure_unix_ms=0)


@frozen
class Stragglers:
    """The jobs that succeeded after a stage opened, and that belong or may belong to its run.

    Attributes:
        mark: the stage's mark, advanced past the stragglers that the next run does not count.
        revision: the revision of the last straggler; 0 if there is none.
        are_carried: whether the next run counts some jobs that may also belong to this run.
    """

    mark: Mark
    revision: int
    are_carried: bool


async def find_stragglers(
    client: KeyStore, places: Places, gate: Iterable[Leaf], mark: Mark, opening: Opening
) -> Stragglers:
    """Return the stragglers of the last opening of a stage, so far."""
    sizes = [leaf for leaf in gate if isinstance(leaf, QueueSize) and leaf.place == "done"]
    consumed_counts = dict(mark.done)
    last_revision = 0
    are_carried = False
    for queue, total in (await read_totals(client, places, consumed_counts, 0)).items():
        successes = await read_successes_after(client, places, queue, mark.revision)
        own_revisions = [
            revision for revision, unix_ms in successes if unix_ms <= opening.closes_unix_ms
        ]
        possible_revisions = [
            revision for revision, unix_ms in successes if unix_ms <= opening.unsure_unix_ms
        ]
        # Negative if the repair of an earlier run consumed some successes, and positive if some
        # were folded into the total.
        unlisted_count = total - consumed_counts[queue] - len(successes)
        taken_count = max(len(own_revisions) + min(unlisted_count, 0), 0)
        unsure_count = (
            len(possible_revisions) + unlisted_count - taken_count
            if len(possible_revisions) > len(own_revisions)
            else 0
        )
        is_partial_count = any(
            unsure_count < leaf.at_least for leaf in sizes if leaf.queue == queue
        )
        # These are the two signs of the module's docstring. `lasted_ms` is set once the stage has
        # had to wait for jobs.
        if unsure_count > 0 and (is_partial_count or mark.lasted_ms):
            own_revisions = possible_revisions
            if is_partial_count and mark.lasted_ms:
                taken_count += unsure_count
            else:
                are_carried = True
        consumed_counts[queue] += taken_count
        last_revision = max([last_revision, *own_revisions])
    added_counts = {
        queue: added_count
        for queue in consumed_counts
        if (added_count := consumed_counts[queue] - mark.done[queue])
    }
    guessed_counts = added_counts if opening.unsure_unix_ms else {}
    return Stragglers(
        replace(mark, done=consumed_counts, guessed=guessed_counts), last_revision, are_carried
    )


def without_guess(mark: Mark, now_unix_ms: int) -> Mark:
    """Return the mark from which the presumed stragglers count for the next run."""
    done = {queue: count - mark.guessed.get(queue, 0) for queue, count in mark.done.items()}
    return replace(mark, done=done, guessed={}, carried_unix_ms=now_unix_ms)


async def has_further_success(
    job_space: JobSpace, leaf: QueueSize, run: RunInfo, stage: str, opening: Opening
) -> bool:
    """Tell whether a job that may belong to a run succeeded after one of its stages opened."""
    if opening.is_overtaken:
        return True
    if opening.closes_unix_ms:
        later_successes = await read_successes_after(
            job_space.client, job_space.places, leaf.queue, opening.opened_revision
        )
        if any(unix_ms <= opening.closes_unix_ms for _, unix_ms in later_successes):
            return True
    if not opening.unsure_unix_ms:
        return False
    kv = only(await job_space.client.get(mark_key(job_space.places, run.schedule, stage)))
    mark = decode_as(kv.value, Mark) if kv else None
    if mark is None or mark.number != run.due_unix_ms or leaf.queue not in mark.done:
        return False
    mark = replace(mark, done={leaf.queue: mark.done[leaf.queue]})
    stragglers = await find_stragglers(job_space.client, job_space.places, [leaf], mark, opening)
    return stragglers.revision > opening.opened_revision
