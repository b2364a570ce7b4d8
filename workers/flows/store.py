"""FlowStore, with which clients inspect and repair the journals of durable functions."""

from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import Any, Literal

import msgspec
from attrs import Factory, field, frozen

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import ask, read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import seal
from coord.workers.errors import UnknownJob
from coord.workers.flows.errors import JournalNotEditable
from coord.workers.flows.history import HistoryEntry, entry_of
from coord.workers.flows.plain_values import BadValue, decode_value, encode_value
from coord.workers.flows.records import (
    NOTHING,
    POSITIONS,
    RECORDS_MAX,
    SUSPENDED,
    UNDOING,
    Kind,
    Record,
    Status,
    awaited_signal,
    decode_record,
    encode_record,
    short_name,
)
from coord.workers.flows.search import FoundFlow, search
from coord.workers.flows.suspensions import SuspendedGroup, suspended_groups, suspended_jobs
from coord.workers.flows.values import Values
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JOURNAL_FORMAT, JobId, decode_job, enqueued_revision
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import (
    ACTS,
    RECORDS,
    REDO_BYTES_MAX,
    STATES,
    FlowKeys,
    UserAction,
    decode_user_action,
    job_under,
    mark_of,
    signal_name,
)
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.operations.cancellation import take
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.operations.old_children import (
    OldChild,
    build_stop_children_txn,
    cancel_replaced,
    check_none_continues,
    keep_children,
    read_unfinished_children,
    read_unfinished_descendants,
)
from coord.workers.jobs.operations.wakeup import author, build_resume_txn, make_user_action
from coord.workers.jobs.queries.business_keys import build_replay_txn
from coord.workers.jobs.queries.lookup import find_surely, range_replies
from coord.workers.jobs.queries.restarts import (
    Restart,
    build_restart_note_ops,
    why_replaced,
    why_undone,
)
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

FORGOTTEN_AT_ONCE = 450  # records per transaction, each of which may rewind a state
PAGE_KEYS = 5_000
RECORDS_PAGES = RECORDS_MAX // FORGOTTEN_AT_ONCE + 1
NAMES_SHOWN = 20
Choice = Literal["same", "new", "again", "drop"]
_ANSWERABLE = (Kind.STEP, Kind.UNDO, Kind.SIGNAL, Kind.SLEEP)


@frozen
class FlowView:
    """The journal of a durable job at one moment.

    Attributes:
        found: the job.
        records: its records by name, oldest first.
        acts: what users have done to it.
        signals: how many signals of each name no `wait` has taken yet.
        cancel: the request to cancel it, if there is one.
        size_bytes: the size of its records.
        state: the values that it has published, as stored.
        codecs: the application's codecs, if they are known.
    """

    found: JobStatus
    records: dict[str, Record]
    acts: tuple[UserAction, ...]
    signals: dict[str, int]
    cancel: UserAction | None
    size_bytes: int
    state: dict[str, bytes] = Factory(dict)
    codecs: Codecs | None = field(default=None, eq=False, repr=False)

    @property
    def suspension(self) -> Record | None:
        """The record that says why the job is suspended; None if it is not."""
        return self.records.get(SUSPENDED) if self.found.ending is None else None

    @property
    def choices(self) -> list[str]:
        """The choices that `FlowStore.resolve` currently accepts for this job."""
        return self.suspension.hint.decode().split() if self.suspension else []

    @property
    def diverged_step(self) -> str:
        """The short name of the record that a suspended job's code contradicts; "" for none."""
        suspension = self.suspension
        if suspension is None:
            return ""
        # Records below format level 6 have the name only in their note.
        names = map(short_name, self.records)
        noted_names = (name for name in names if f"see {name}, recorded at" in suspension.note)
        return suspension.diverged_step or next(noted_names, "")

    @property
    def version(self) -> int:
        """The function's version when the job first started; 0 if that is not known."""
        job = self.found.job
        return mark_of(job).version if job is not None and job.is_durable else 0

    @property
    def skipped_undos(self) -> list[str]:
        """The names of the planned undos that have not succeeded, if the job is dead."""
        records = self.records if self.found.state is State.DEAD else {}
        return [short_name(name) for name, record in records.items() if record.is_pending_undo]

    @property
    def skipped_undos_text(self) -> str:
        """What to say of `skipped_undos`, which may have failed if the undoing has begun."""
        verb = "completed" if UNDOING in self.records else "run"
        return f"has not {verb} {len(self.skipped_undos)} of its undos"

    def waiting(self) -> Iterator[tuple[str, Record]]:
        """Yield the name and record of each waiting call."""
        return (
            (name, record)
            for name, record in self.records.items()
            if record.status is Status.WAITING
        )

    def answered_waits(self) -> list[str]:
        """Return the names of the waits for which a signal is stored, but not read yet."""
        return [*self._list_waits(signal)[:count] for signal, count in self.signals.items()]

    def next_wait(self, signal: str, now_unix_ms: int) -> str:
        """Return the name of the wait that a signal sent now would answer; "" if there is none."""
        for name in self._list_waits(signal)[self.signals.get(signal, 0) :]:
            if not 0 < self.records[name].due_unix_ms <= now_unix_ms:
                return name
        return ""

    def _list_waits(self, signal: str) -> list[str]:
        return [
            name
            for name, record in self.waiting()
            if record.kind is Kind.SIGNAL and awaited_signal(name) == signal
        ]

    def find(self, step: str, *, last: bool) -> str:
        """Return the full name of a record, given the name that a user typed.

        Args:
            step: its name as shown, or without the count, or that of a signal.
            last: whether the last or the first of several is meant.

        Raises:
            JournalNotEditable: no record matches; the message lists the existing names.
        """
        short_names = {
            name: short_name(name) for name, record in self.records.items() if record.is_shown
        }
        matches = [name for name, short in short_names.items() if step in (name, short)] or [
            name
            for name, short in short_names.items()
            if short.rpartition("#")[0].rpartition("/")[2] in (step, f"@{step}", f"@wait.{step}")
        ]
        if not matches:
            known_names = ", ".join(list(short_names.values())[-NAMES_SHOWN:]) or "none"
            raise JournalNotEditable(
                f"job {self.found.id} has no record {step!r}; its records are: {known_names}"
            )
        return matches[-1 if last else 0]

    def following(self, step: str) -> list[str]:
        """Return the records that `FlowStore.redo` would delete, oldest first."""
        first_order = self.records[self.find(step, last=False)].order
        return [name for name, record in self.records.items() if record.order >= first_order]


def finished_work(view: FlowView, from_order: int) -> list[str]:
    """Return the completed steps and enqueues from a record on, which a remedy may repeat."""
    return [
        short_name(name)
        for name, record in view.records.items()
        if record.kind in (Kind.STEP, Kind.ENQUEUE) and record.status is Status.DONE
        if record.order >= from_order
    ]


class FlowStore:
    """The durable jobs of one space. To signal, wake and cancel them, see JobStore."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        places: Places | None = None,
        timer: Timer | None = None,
        codecs: Codecs | None = None,
    ) -> None:
        self._codecs = codecs
        self._values = Values(codecs, "")
        self._jobs = JobStore(client, places, timer)
        self._client = self._jobs.client
        self._places = self._jobs.places
        self.activity: ActivityLog = self._jobs.activity

    async def view(self, job_id: JobId | str) -> FlowView:
        """Return a job's journal, which may be empty. It is kept as long as the job's outcome.

        Raises:
            UnknownJob: the job is unknown, or no longer known.
        """
        status = await find_surely(
            self._jobs.job_space, await resolved(self._jobs.job_space, job_id)
        )
        keys = FlowKeys(self._places, status.id)
        kvs: dict[bytes, KeyValue] = {}
        if status.job is None or status.job.is_durable:
            kvs, _ = await read_all(self._client, keys.prefix, prefix=True)
        kvs_by_name = {
            key[len(keys.prefix) :].decode(errors="replace"): kvs[key] for key in sorted(kvs)
        }
        records = [
            (name.removeprefix(RECORDS), record)
            for name, kv in kvs_by_name.items()
            if name.startswith(RECORDS) and (record := decode_record(kv.value))
        ]
        acts = (
            decode_user_action(kv.value)
            for name, kv in kvs_by_name.items()
            if name.startswith(ACTS)
        )
        signals = await ask(self._client, ops.get(keys.signals, prefix=True, keys_only=True))
        undo = only(await self._client.get(keys.undo))
        return FlowView(
            found=status,
            records=dict(sorted(records, key=lambda named_record: named_record[1].order)),
            acts=tuple(filter(None, acts)),
            signals=Counter(signal_name(kv.key) for kv in signals.kvs),
            cancel=decode_user_action(undo.value) if undo else None,
            size_bytes=sum(len(kv.value) for kv in kvs.values()),
            state={
                name.removeprefix(STATES): kv.value
                for name, kv in kvs_by_name.items()
                if name.startswith(STATES)
            },
            codecs=self._codecs,
        )

    async def history(self, job_id: JobId | str) -> list[HistoryEntry]:
        """Return a job's calls, ordered by last change. Finished loop rounds are not included.

        Raises:
            UnknownJob: the job is unknown, or no longer known.
        """
        view = await self.view(job_id)
        return [
            entry_of(view.found.name, name, record, self._codecs)
            for name, record in view.records.items()
            if record.is_shown
        ]

    async def saved(self, job_id: JobId | str, kind: Any = Any) -> Any:
        """Return the position that a job has last saved; None if it has none, or has ended.

        Raises:
            Misuse: the position is not of the type `kind`.
        """
        keys = FlowKeys(self._places, await resolved(self._jobs.job_space, job_id))
        read = ops.get(keys.prefix + (RECORDS + POSITIONS).encode(), prefix=True)
        reply = await self._client.txn([ops.missing(keys.history)], [read])
        kvs = [*range_reply.kvs for range_reply in range_replies(reply)]
        records = filter(None, (decode_record(kv.value) for kv in kvs))
        saved = (record for record in records if record.attempts or record.value != NOTHING)
        latest_record = max(saved, key=lambda record: record.order, default=None)
        try:
            return latest_record and self._values.decode(
                latest_record.value, kind, b"" if kind is Any else latest_record.types
            )
        except BadValue as error:
            raise Misuse(f"the position of {job_id}: {error}") from None

    async def ids(self, limit: int) -> AsyncIterator[JobId]:
        """Iterate over up to `limit` jobs that have a journal, and have not finished."""
        prefix = start = self._places.flows
        end = ops.prefix_end(prefix)
        histories = self._places.histories
        while limit > 0:
            read = ops.get(start, range_end=end, limit=PAGE_KEYS, keys_only=True)
            kvs = (await ask(self._client, read)).kvs
            jobs = sorted({job for kv in kvs if (job := job_under(prefix, kv.key))})
            if not jobs:
                return
            first = FlowKeys(self._places, jobs[0])
            last = FlowKeys(self._places, jobs[-1])
            read = ops.get(first.history, range_end=ops.key_after(last.history), keys_only=True)
            finished = {job_under(histories, kv.key) for kv in (await ask(self._client, read)).kvs}
            for job in [job for job in jobs if job not in finished][:limit]:
                limit -= 1
                yield job
            start = ops.prefix_end(last.prefix)

    @recorded("job", is_rare=True)
    async def redo(self, job_id: JobId | str, step: str, *, by: str = "") -> int:
        """Delete the records from a step onwards, and continue the job at that step.

        The steps keep their `flow.key`, and no undos run. A finished job loses its outcome, and
        runs again with the same ID.

        Args:
            job_id: a job that waits, is dead, or has finished.
            step: the name of the step; without a count, the first of that name.
            by: the name to record for this change. Defaults to the cluster user or the OS user.

        Returns:
            The number of deleted records.

        Raises:
            JournalNotEditable: the job runs or is undone, or it has no such step; or it has
                finished, and belongs to a pipeline or another job has its unique key.
            Refused: child jobs from these steps would continue alongside their replacements.
                Wait for them, cancel them, or see `keep_children`. Nothing was changed, unless a
                child started during a redo of more than 450 records; the last are deleted then.
            UnknownJob: the job is unknown, or no longer known.
            MaybeDone: the last records may have been deleted; it is safe to repeat the call.
        """
        deleted_count = 0
        for _ in range(TRIES_MAX + RECORDS_PAGES):
            view = await self._read_editable_view(job_id)
            if UNDOING in view.records:
                raise JournalNotEditable(
                    f"job {job_id} is undone; it can only restart from the beginning"
                )
            names = view.following(step)
            children = await self._check_old_children(view, names)
            # The latest go first, so that what is left is always a journal that once existed.
            batch = names[-FORGOTTEN_AT_ONCE:]
            prefix = self._get_records_prefix(view)
            changes: list[TxnOp] = [ops.delete(prefix + name.encode()) for name in batch]
            changes += rewind_state(FlowKeys(self._places, view.found.id), view.records, batch)
            changes += _build_child_restart_ops(self._jobs.job_space, view, batch)
            if SUSPENDED in batch:
                changes.append(ops.delete(FlowKeys(self._places, view.found.id).suspended))
            is_last = len(batch) == len(names)
            action = f"redo from {short_name(names[0])}" if is_last else ""
            old_children = set(_list_enqueued_children(view, batch))
            replaced = [child for child in children if child.is_below(old_children)]
            stop_txn = await build_stop_children_txn(self._jobs.job_space, replaced)
            if old_children:
                old_children.intersection_update(
                    await read_unfinished_children(self._jobs.job_space, view.found.id)
                )
            if await self._try_edit_journal(view, changes, action, by, stop_txn):
                await cancel_replaced(self._jobs.job_space, old_children, is_redo=True)
                deleted_count += len(batch)
                if is_last:
                    return deleted_count
        raise Contended

    async def _check_old_children(self, view: FlowView, names: Sequence[str]) -> list[OldChild]:
        """Return these records' unfinished descendants; raise Refused if any would continue."""
        job_space = self._jobs.job_space
        if children := await read_unfinished_descendants(
            job_space, set(_list_enqueued_children(view, names))
        ):
            return await check_none_continues(
                job_space, children, f"job {view.found.id}", view.found
            )
        return []

    @recorded("job", is_rare=True)
    async def keep_children(self, job_id: JobId | str, *, by: str = "") -> list[JobId]:
        """Let a job's unfinished descendants that have unique keys continue if the job runs again.

        They no longer block `again=True` or `redo`, and are no longer cancelled with their parent.
        Use this only if the new run will use the same keys; otherwise old and new children run.
        This reads all queues.

        Args:
            job_id: a durable function, which may have ended. A child job is itself kept too.
            by: the name to record for this change. Defaults to the cluster user or the OS user.

        Returns:
            The IDs of the kept jobs.

        Raises:
            MaybeDone: only some may have been kept; it is safe to repeat the call.
        """
        job_space = self._jobs.job_space
        return await keep_children(job_space, await resolved(job_space, job_id))

    @recorded("job", is_rare=True)
    async def answer(self, job_id: JobId | str, step: str, value: object, *, by: str = "") -> str:
        """Set the result of a step or a wait, and let the job continue.

        Args:
            job_id: a job that waits or is dead.
            step: the name of the step; without a count, the last of that name.
            value: the result. The function must be able to convert it, or the job waits for
                another answer.
            by: the name to record for this change. Defaults to the cluster user or the OS user.

        Returns:
            The name of the step, with its count.

        Raises:
            JournalNotEditable: the job runs, has ended or is being undone, or it has no such step.
            UnknownJob: the job is unknown, or no longer known.
            Misuse: the value cannot be stored.
        """
        try:
            packed = encode_value(value)
        except BadValue as error:
            raise Misuse(f"the answer cannot be stored: {error}") from None
        for _ in range(TRIES_MAX):
            view = await self._read_editable_view(job_id)
            name = view.find(step, last=True)
            record = view.records[name]
            short = short_name(name)
            if view.found.job is None:
                raise JournalNotEditable(
                    f"job {job_id} is {view.found.state.value}; use `coord job redo`"
                )
            is_unneeded = record.status is Status.PLANNED and SUSPENDED not in view.records
            if record.kind not in _ANSWERABLE or is_unneeded:
                raise JournalNotEditable(f"{short} cannot be answered; choose a step or a wait")
            if UNDOING in view.records and record.kind is not Kind.UNDO:
                raise JournalNotEditable(
                    f"job {job_id} is undone; a retry starts from the beginning"
                )
            stored = seal(self._codecs, packed)
            answered = msgspec.structs.replace(
                record, status=Status.DONE, value=stored, types=b"", error="", note="",
                note_code="", is_fatal=False, by=author(self._jobs.job_space, by),
                ended_unix_ms=self._jobs.job_space.timer.now_unix_ms(),
                order=record.order if record.is_final else _compute_next_order(view),
            )  # fmt: skip
            put = ops.put(self._get_records_prefix(view) + name.encode(), encode_record(answered))
            if await self._try_edit_journal(view, [put], f"answer {short}", by):
                return short
        raise Contended

    @recorded("job", is_rare=True)
    async def resolve(self, job_id: JobId | str, choice: Choice, *, by: str = "") -> None:
        """Resolve a job's suspension with a decision, so that the job can continue.

        Args:
            job_id: a job that is suspended until a person decides.
            choice: if the code no longer matches the journal, "same" returns the recorded result,
                and "new" runs the changed call. "again" repeats a step that may already have taken
                effect, and "drop" discards a signal that cannot be read.
            by: the name to record for this change. Defaults to the cluster user or the OS user.

        Raises:
            JournalNotEditable: the job does not wait for such a decision, or not for this one.
            UnknownJob: the job is unknown, or no longer known.
        """
        await self._resolve(job_id, choice, by)

    @recorded("job", is_rare=True)
    async def resolve_all(
        self, job_id: JobId | str, choice: Choice, *, by: str = "", until_revision: int = 0
    ) -> int:
        """Like `resolve`, but for all jobs of the function that have the same suspension cause.

        With `until_revision`, jobs that were suspended after this revision stay suspended.

        Returns:
            How many jobs continue.

        Raises:
            JournalNotEditable: as for `resolve`; or some of the others were running, and only they
                are not decided.
            UnknownJob: the job is unknown, or no longer known.
        """
        suspension = await self._resolve(job_id, choice, by)
        assert suspension is not None
        return await self._resolve_others(
            await resolved(self._jobs.job_space, job_id), suspension, choice, by, {}, until_revision
        )

    async def _resolve_others(
        self,
        first: JobId,
        like: Record,
        choice: str,
        by: str,
        foreseen: Mapping[JobId, Record],
        until_revision: int = 0,
    ) -> int:
        """Resolve the jobs that are suspended `like` the job `first`, or are `foreseen` to be.

        Return their number, including `first`. Raise JournalNotEditable at the end if any was
        running.
        """
        count = 1
        running_jobs = list[JobId]()
        remaining = dict(foreseen)

        async def decide(job: JobId) -> bool:
            try:
                return (
                    await self._resolve(job, choice, by, like, remaining.pop(job, None)) is not None
                )
            except JournalNotEditable:
                running_jobs.append(job)
            except UnknownJob:
                pass  # it has ended meanwhile
            return False

        for queue in await self._jobs.queues():
            async for page in suspended_jobs(self._jobs.job_space, queue, until_revision):
                alike = [
                    job
                    for job, suspension in page.items()
                    if job != first and is_like(suspension, like)
                ]
                count += sum(await with_each(alike, decide))
        count += sum(await with_each(list(remaining), decide))
        if running_jobs:
            raise JournalNotEditable(
                f"{count} jobs continue, but {len(running_jobs)} were running; repeat this for "
                f"{running_jobs[0]}"
            )
        return count

    async def find(
        self,
        name: str = "",
        *,
        waits_for: str = "",
        state: Mapping[str, object] | None = None,
        queue: str = "",
        limit: int = 100,
    ) -> list[FoundFlow]:
        """Return the functions that have begun and not finished, and meet all given conditions.

        They come queue by queue, by priority and then oldest first. This reads all such jobs.

        Args:
            name: the name of the job function.
            waits_for: the name of a signal that it waits for now.
            state: values that it has published with `flow.set_state`, by their names.
            queue: its queue.
            limit: the maximum number of results.

        Raises:
            Misuse: a name, a value or the limit is invalid.
            Undecodable: a state is encrypted, and the key is missing.
        """
        queues = [queue] if queue else await self._jobs.queues()
        return await search(
            job_space=self._jobs.job_space,
            codecs=self._codecs,
            queues=queues,
            name=name,
            waits_for=waits_for,
            state=state or {},
            limit=limit,
        )

    async def suspended(self, queue: str = "") -> list[SuspendedGroup]:
        """Group the suspended jobs of one queue, or of all queues, by cause; largest first."""
        queues = [queue] if queue else await self._jobs.queues()
        return await suspended_groups(self._jobs.job_space, queues)

    async def _resolve(
        self,
        job_id: JobId | str,
        choice: str,
        by: str,
        like: Record | None = None,
        foreseen: Record | None = None,
    ) -> Record | None:
        """Store a decision for one job, and return the suspension that it resolves.

        Return None, and change nothing, if the cause differs from that of `like`. For a suspension
        that a check has only `foreseen`, the decision is stored without waking the job.
        """
        for _ in range(TRIES_MAX):
            view = await self._read_editable_view(job_id)
            job_space = self._jobs.job_space
            suspension = foreseen or view.suspension
            if like and not (suspension and is_like(suspension, like)):
                return None
            name = suspension and decode_value(suspension.value)
            if suspension is None or not name:
                hint = (
                    f": {suspension.note}"
                    if suspension
                    else "; if `coord job check` found the problem, pass the same -A"
                )
                raise JournalNotEditable(
                    f"job {job_id} is not suspended at an ambiguous call{hint}"
                )
            if choice not in suspension.hint.decode().split():
                raise JournalNotEditable(
                    f"{choice!r} does not resolve job {job_id}: {suspension.note}"
                )
            record = Record(
                Kind.RESOLUTION,
                Status.DONE,
                _compute_next_order(view),
                job_space.timer.now_unix_ms(),
                line=suspension.line,
                by=author(job_space, by),
                note=choice,
                format=JOURNAL_FORMAT,
            )
            put = ops.put(self._get_records_prefix(view) + name.encode(), encode_record(record))
            if await self._try_edit_journal(
                view, [put], f"resolve {choice}" if view.suspension else "", by
            ):
                return suspension
        raise Contended

    def _get_records_prefix(self, view: FlowView) -> bytes:
        return FlowKeys(self._places, view.found.id).prefix + RECORDS.encode()

    async def _read_editable_view(self, job_id: JobId | str) -> FlowView:
        """Read the journal of a job, unless it is running, or ended without records."""
        view = await self.view(job_id)
        if view.found.state is State.RUNNING:
            raise JournalNotEditable(f"job {job_id} is running; try again when it waits")
        if view.found.job is None and not view.records:
            raise JournalNotEditable(
                f"job {job_id} is {view.found.state.value}, and has no records left"
            )
        return view

    async def _try_edit_journal(
        self,
        view: FlowView,
        changes: Sequence[TxnOp],
        action: str,
        by: str,
        extra_txn: PendingTxn = EMPTY_TXN,
    ) -> bool:
        """Apply journal changes; return False if the job has changed since `view` was read.

        With an `action`, also record that action and let the job continue. `extra_txn` is merged
        into the same transaction.

        Raises:
            JournalNotEditable: the job cannot continue; nothing was changed.
        """
        job_space = self._jobs.job_space
        status = view.found
        # A worker may have claimed the job since the view was read, and would not see the edit.
        txn = PendingTxn((ops.modified(status.kv.key, "==", status.kv.mod_revision),), ())
        # Even without an action, a job that cannot continue must be refused before any change.
        dead_job = status.job if status.state is State.DEAD else None
        if dead_job and (
            reason := await why_replaced(job_space, status.id, dead_job)
            or await why_undone(job_space, status)
        ):
            raise JournalNotEditable(
                f"job {status.id} needs `coord job retry --force` to continue: {reason}"
            )
        build_txn = reopen if status.job is None else build_resume_txn
        try:
            resume_txn = await build_txn(job_space, status)
        except NotReplayable as error:
            raise JournalNotEditable(error.args[0]) from None
        if action:
            txn = resume_txn
            changes = [
                *changes,
                FlowKeys(self._places, status.id).build_record_action_op(
                    make_user_action(job_space, action, by)
                ),
            ]
        guards = (*txn.compare, *extra_txn.compare)
        txn_ops = (*changes, *txn.ops, *extra_txn.ops)
        return await take(job_space, PendingTxn(guards, txn_ops))


async def suspended_lines(job_space: JobSpace, jobs: Sequence[JobStatus]) -> dict[JobId, str]:
    """Return the line at which each suspended function among some jobs waits for a fix."""
    ids = [
        status.id
        for status in jobs
        if status.ending is None and status.job and status.job.is_durable
    ]
    with if_permitted():  # a user who may read only the queues can still list them
        kvs = await read_keys(
            job_space.client, [FlowKeys(job_space.places, job_id).suspension for job_id in ids]
        )
        records = (decode_record(kv.value) if kv else None for kv in kvs)
        return {job: record.line for job, record in zip(ids, records, strict=True) if record}
    return {}


def is_like(suspension: Record, other: Record) -> bool:
    """Tell whether two suspensions have the same cause, so that one decision fits both."""
    return (suspension.function, suspension.cause, suspension.hint) == (
        other.function,
        other.cause,
        other.hint,
    )


def _list_enqueued_children(view: FlowView, names: Sequence[str]) -> list[JobId]:
    return [
        JobId.parse(child)
        for record in (view.records[name] for name in names)
        if record.kind is Kind.ENQUEUE and record.status is Status.DONE
        for child in decode_value(record.value)
    ]


def _build_child_restart_ops(
    job_space: JobSpace, view: FlowView, deleted_names: Sequence[str]
) -> list[TxnOp]:
    """Build the operations that record that these records' children will be replaced."""
    revisions = [
        enqueued_revision(child.item.encode())
        for child in _list_enqueued_children(view, deleted_names)
    ]
    if not revisions:
        return []
    first_revision = min(revisions)
    return build_restart_note_ops(
        job_space, view.found.id, first_revision, Restart(from_revision=first_revision)
    )


def _compute_next_order(view: FlowView) -> int:
    return 1 + max((record.order for record in view.records.values()), default=0)


def rewind_state(
    keys: FlowKeys, records: Mapping[str, Record], deleted_names: Sequence[str]
) -> list[TxnOp]:
    """Build the operations that reset each published state to its last remaining record."""
    states = {
        name: name.rpartition("@state.")[2].rpartition("#")[0]
        for name, record in records.items()
        if record.kind is Kind.STATE
    }
    affected_states = dict.fromkeys([states.pop(name) for name in deleted_names if name in states])
    remaining = {state: records[name] for name, state in states.items()}
    operations: list[TxnOp] = []
    for state in affected_states:
        if (record := remaining.get(state)) is None:
            operations.append(ops.delete(keys.state(state)))
            continue
        operations.append(ops.put(keys.state(state), record.value))
        if record.types:
            operations.append(ops.put(keys.state_note(state), record.types))
    return operations


async def reopen(job_space: JobSpace, status: JobStatus) -> PendingTxn:
    """Build the transaction that requeues a finished function, with its unique key.

    Raises:
        JournalNotEditable: the job cannot run again; the message says why.
        NotReplayable: another job has its unique key now.
    """
    places = job_space.places
    job_id = status.id
    kv = only(await job_space.client.get(FlowKeys(places, job_id).history))
    if kv is None or (job := decode_job(kv.value)) is None:
        limit = f"{REDO_BYTES_MAX >> 10} KiB"
        raise JournalNotEditable(
            f"job {job_id} is no longer stored, or its arguments were over {limit}"
        )
    if job.is_staged:
        raise JournalNotEditable(f"job {job_id} belongs to a pipeline, which has used its result")
    txn = await build_replay_txn(job_space.client, places, job_id, kv, job)
    outcome_unchanged = ops.modified(status.kv.key, "==", status.kv.mod_revision)
    return PendingTxn((*txn.compare, outcome_unchanged), txn.ops)
