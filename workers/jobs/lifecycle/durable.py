"""The marker, keys and signals of durable functions, as job transitions need them.

A job is marked in the transaction of its first record. The mark is among its arguments, because
programs of all versions keep those, and a worker leaves a job with unknown arguments to others.
"""

import hashlib
from collections.abc import Sequence

import msgspec
from attrs import frozen

from coord.client import ops
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.protocol.requests import Compare, CompareResult, CompareTarget, Put, TxnOp
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.names import FLOW_GROUPS, check_name
from coord.workers.jobs.fields.owners import ANYONE, with_owners
from coord.workers.jobs.job import (
    FLOW,
    FLOW_FORMAT,
    Job,
    JobId,
    JobOutcome,
    JournalLine,
    encode_job,
    encode_outcome,
    own_args,
)
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State

# Key suffixes under `FlowKeys.prefix`: the journal.
RECORDS = "record/"
NOTES = "note/"
ACTS = "act/"
DEAD = "dead"
END_RETRIES = "end-retries"  # tells the next run to give each failing step one last attempt
# Published values and stream sizes, under the same prefix.
STATES = "state/"
STATE_NOTES = "state-note/"  # their type notes; apart, so that 0.13.0 can still read the values
STREAM_ENDS = "stream/"
UNDO = "undo/"  # under cancel/, where workers of older versions do not take it for a job
# Part of every message that offers to repeat recorded steps, because users may rely on the steps'
# idempotency keys.
WITH_NEW_KEYS = "with new values of flow.key"
STARTS_AGAIN = (
    f"starts from the beginning and repeats all its steps, such as a payment, {WITH_NEW_KEYS}"
)
DEAD_OUTCOME = encode_outcome(JobOutcome(State.DEAD, "")).partition(b",")[0]  # encoded prefix
# The journal has a value that a worker below format level 9 would restore differently.
VALUE_JOURNAL_FORMAT = 6
NEWEST_JOURNAL_FORMAT = VALUE_JOURNAL_FORMAT
KEPT_KEY = with_owners(b"", [ANYONE])  # the entry of a unique key that a scheduled function keeps
ORIGINS_MAX = 8
REDO_BYTES_MAX = 256 * 1024
AWAITED_BYTES_MAX = 512 * 1024


class Mark(msgspec.Struct, frozen=True, array_like=True):
    """The marker that a durable job carries among its arguments.

    Attributes:
        version: the version of the function at the job's first start.
        start: how often the job was restarted after its work was undone.
        highest: the highest version that has run the job; lower versions do not run it.
        format: the journal's format; workers that do not know the format do not run the job.
        reads_type_notes: whether the type notes of its arguments and children apply. The first run
            decides this, because every replay must read the same values.
        applies_job_options: whether a step has the options that its function declares as a job.
            False if a release before 0.12.0 started the job, because its code may rely on that.
    """

    version: int
    start: int
    highest: int
    format: int = 1
    reads_type_notes: bool = False
    applies_job_options: bool = False


def mark_of(job: Job, version: int = 1) -> Mark:
    """Return the mark of a job that is run by this version of its function."""
    match job.args.get(FLOW):
        case [int(first_version), int(start), int(highest)]:
            highest = max(highest, version)
            return Mark(
                first_version, start, highest, _journal_format_of(job), job._reads_type_notes,
                job._applies_job_options,
            )  # fmt: skip
        case _:
            return Mark(version, 0, version)


def _journal_format_of(job: Job) -> int:
    formats = range(NEWEST_JOURNAL_FORMAT, 1, -1)
    return next((number for number in formats if f"{FLOW_FORMAT}{number}" in job.args), 1)


def marked(job: Job, mark: Mark) -> Job:
    """Return the job with `mark` in its arguments; the same object if it is there already."""
    value = [mark.version, mark.start, mark.highest]
    is_same_format = _journal_format_of(job) == mark.format
    if (
        job.args.get(FLOW) == value
        and is_same_format
        and job._reads_type_notes == mark.reads_type_notes
        and job._applies_job_options == mark.applies_job_options
    ):
        return job
    args = {**own_args(job.args), FLOW: value}
    if mark.highest > 1:
        args[f"{FLOW}.{mark.highest}"] = None  # workers are told apart by the names they accept
    if mark.format > 1:
        args[f"{FLOW_FORMAT}{mark.format}"] = None
    # Older workers give up a job that they cannot run if it is not checked.
    return msgspec.structs.replace(
        job, args=args, checked=True, _reads_type_notes=mark.reads_type_notes,
        _applies_job_options=mark.applies_job_options,
    )  # fmt: skip


def mark_restarted(job: Job) -> Job:
    """Return the job with its restart count raised, so that its steps get new `flow.key`s."""
    mark = mark_of(job)
    return marked(job, Mark(mark.highest, mark.start + 1, mark.highest))


def origins_under(parent_id: str, parent: Job) -> tuple[str, ...]:
    """Return the ancestors of a job's children; "" replaces the middle of a long chain.

    The ancestors are listed outermost first. For a job of a pipeline, the first is its stage's
    group.
    """
    ancestors = (*((parent.group,) if parent.is_staged else parent.origins), str(parent_id))
    return (
        ancestors
        if len(ancestors) <= ORIGINS_MAX
        else (*ancestors[:3], "", *ancestors[4 - ORIGINS_MAX :])
    )


def is_interrupted(job: Job, outcome: JobOutcome) -> bool:
    """Tell whether its pipeline has stopped a job, which then keeps its journal for a retry."""
    return (
        (job.is_staged or job.has_parent)
        and outcome.state is State.CANCELLED
        and cause_codes.code_of(outcome) == cause_codes.PIPELINE_STOPPED
    )


class Start(msgspec.Struct, frozen=True, array_like=True):
    """The job that a signal starts if no function with its unique key is running, encoded."""

    queue: str
    priority: int
    job: bytes


class SentSignal(msgspec.Struct, frozen=True, array_like=True):
    """A signal that no `wait` has taken yet; its value is msgpack."""

    value: bytes
    by: str = ""
    unix_ms: int = 0
    start: Start | None = None
    type_note: bytes = b""  # msgpack, sealed like the value


class UserAction(msgspec.Struct, frozen=True):
    """What a user has done to a job; for a request to cancel it, `what` is the reason."""

    what: str
    by: str = ""
    unix_ms: int = 0

    @property
    def line(self) -> JournalLine:
        """This action as a line of the journal."""
        return JournalLine(self.what, "act", self.unix_ms, by=self.by)


def decode_signal(value: bytes) -> SentSignal | None:
    """Return a decoded signal; None if the value is not one."""
    try:
        signal = msgspec.msgpack.decode(value, type=SentSignal)
        msgspec.msgpack.decode(signal.value)
    except UNREADABLE:
        return None
    return signal


def decode_user_action(value: bytes) -> UserAction | None:
    """Decode a stored `UserAction`; None if the value is not one."""
    try:
        return msgspec.json.decode(value, type=UserAction)
    except UNREADABLE:
        return None


def signal_name(key: bytes) -> str:
    """Return the name in the key of a signal."""
    return key.rsplit(b"/", 2)[1].decode(errors="replace")


def job_under(prefix: bytes, key: bytes) -> JobId | None:
    """Parse the job id that follows `prefix` in a key; None if there is no valid id."""
    try:
        return JobId.parse(key[len(prefix) :].partition(b"/")[0].decode(errors="replace"))
    except CoordError:
        return None


def check_signal_name(name: object) -> str:
    """Return the name of a signal if it is valid.

    Raises:
        Misuse: the name is invalid.
    """
    return check_name("signal", name)


@frozen
class FlowKeys:
    """The keys of one durable job, and operations on them; see the layout in `keys`."""

    places: Places
    id: JobId

    @property
    def prefix(self) -> bytes:
        """The prefix of the job's journal records, notes of new children, and user actions."""
        return self.places.flows + self.id.encode() + b"/"

    @property
    def signals(self) -> bytes:
        """The prefix of the job's unconsumed signals."""
        return self.places.signals + self.id.encode() + b"/"

    @property
    def starts(self) -> bytes:
        """The prefix of the functions that the job's signals may start."""
        return self.places.starts + self.id.encode() + b"/"

    def signals_named(self, name: str) -> bytes:
        """Return the prefix of the job's signals with one name, in order of sending."""
        return self.signals + name.encode() + b"/"

    def state(self, name: str) -> bytes:
        """Return the key of a value that the job publishes.

        Raises:
            Misuse: the name is invalid.
        """
        return self.prefix + (STATES + check_name("state", name)).encode()

    def state_note(self, name: str) -> bytes:
        """Return the key of the type note of a published value."""
        return self.prefix + (STATE_NOTES + name).encode()

    @property
    def streams(self) -> bytes:
        """The prefix of the items of the job's streams, which no replay reads."""
        return self.places.streams + self.id.encode() + b"/"

    @property
    def awaited(self) -> bytes:
        """The key that lists the jobs that this job last waited for."""
        return self.places.awaited + self.id.encode()

    @property
    def undo(self) -> bytes:
        """The key of the request to cancel the job and undo its work."""
        return self.places.cancels + f"{UNDO}{self.id}".encode()

    @property
    def history(self) -> bytes:
        """The key whose existence keeps a finished job's other keys from being deleted."""
        return self.places.histories + self.id.encode()

    @property
    def suspension(self) -> bytes:
        """The key of the journal record that exists while the job waits for a fix."""
        return self.prefix + RECORDS.encode() + b"@suspended"

    @property
    def undoing(self) -> bytes:
        """The key of the journal record that exists once the job has begun to undo its work."""
        return self.prefix + RECORDS.encode() + b"@undoing"

    @property
    def suspended(self) -> bytes:
        """The job's key in its queue's index of suspended jobs."""
        return self.places.queue(self.id.queue).suspended + self.id.item.encode()

    def holder(self, unique: str) -> bytes:
        """Return the index key by which the job's unique key finds it after it has finished."""
        return self.places.holders(unique) + self.id.item[1:].encode()

    def family(self, name: str) -> str:
        """Return the name of a group that keeps the outcomes of some of the job's children."""
        return f"{FLOW_GROUPS}{hashlib.sha256(self.id.encode()).hexdigest()[:24]}.{name}"

    @property
    def children(self) -> bytes:
        """The prefix of all groups of the job's children."""
        return self.places.groups + self.family("").encode()

    def build_delete_ops(self, *, signals: bool = True) -> tuple[TxnOp, ...]:
        """Build the operations that delete the job's durable keys, optionally keeping signals."""
        prefixes = [self.prefix, self.streams, self.children]
        if signals:
            prefixes += [self.signals, self.starts]
        keys = (self.awaited, self.undo, self.suspended)
        return (*(ops.delete(prefix, prefix=True) for prefix in prefixes), *map(ops.delete, keys))

    def ending(self, job: Job, outcome: JobOutcome, lease: int) -> list[TxnOp]:
        """Build the operations that keep or delete the journal when the job finishes.

        A dead job, or one that its pipeline stopped, keeps its journal for a retry. Otherwise the
        journal is deleted, or kept for as long as the outcome's `lease`.
        """
        is_stopped = is_interrupted(job, outcome)
        is_done = outcome.state is State.DONE
        is_dead = is_stopped or outcome.state is State.DEAD
        # A group can replay a job that has not succeeded, which then must find no journal.
        is_kept = job.result_ttl_ms and (is_done or job.has_parent or not job.group)
        # Its unread signals must stay until they are resent; see `operations.signals`.
        signal_key = job._declared_key or job.unique
        is_forwarding = is_done and signal_key and outcome.unconsumed_signals
        operations: list[TxnOp]
        if is_dead:  # its next run then knows that it was replayed
            operations = [ops.put(self.prefix + DEAD.encode()), ops.delete(self.awaited)]
            if is_stopped:  # without the entry, the journal of a cancelled job counts as expired
                operations += [ops.put(self.history), ops.delete(self.undo)]
                operations.append(ops.put(self.places.stop_children_request(self.id), job.group))
        elif is_kept:
            operations = [
                ops.put(self.history, _encode_for_redo(job), lease=lease),
                ops.delete(self.children, prefix=True),
                ops.delete(self.awaited),
                ops.delete(self.undo),
            ]
        else:
            operations = [] if is_forwarding else [*self.build_delete_ops()]
        if is_dead or is_kept or is_forwarding:
            operations.append(ops.delete(self.suspended))
        if is_forwarding:
            operations.append(ops.put(self.places.forwards_of(signal_key) + self.id.encode()))
        for unique in filter(None, (job.unique, job._declared_key)):
            if is_dead or is_kept:
                operations.append(self._build_record_holder_op(unique, 0 if is_dead else lease))
            else:
                operations.append(ops.delete(self.holder(unique)))
        return operations

    def build_keep_key_op(self, unique: str) -> TxnOp:
        """Build the operation that lets a borrowed unique key survive the claim of the job."""
        entry = self.places.unique(unique) + self.id.encode()
        return ops.txn([ops.leased(entry, "!=", 0)], [ops.put(entry, KEPT_KEY)])

    def build_retake_key_op(self, unique: str) -> TxnOp:
        """Build the operation that returns a kept unique key to a retried job, if it is free."""
        prefix = self.places.unique(unique)
        may_take = [ops.missing(prefix, prefix=True), ops.exists(self.holder(unique))]
        return ops.txn(may_take, [ops.put(prefix + self.id.encode(), KEPT_KEY)])

    def _build_record_holder_op(self, unique: str, lease: int) -> TxnOp:
        """Build the operation that indexes the job as a former holder of its unique key."""
        # Anyone who may write to a queue can name any unique key in a job. Only an existing entry
        # proves that this job really held the key.
        holder = self.holder(unique)
        entry = self.places.unique(unique) + self.id.encode()
        record_ops = [ops.put(holder, self.id, lease=lease)]
        return ops.txn([ops.missing(entry), ops.missing(holder)], [], record_ops)

    def require_only_signals(self, names: Sequence[str]) -> list[Compare]:
        """Return the conditions that all of the job's unconsumed signals have one of `names`."""
        allowed_prefixes = sorted(map(self.signals_named, names))
        starts = [self.signals, *map(ops.prefix_end, allowed_prefixes)]
        ends = [*allowed_prefixes, ops.prefix_end(self.signals)]
        return [
            Compare(start, CompareTarget.CREATE, CompareResult.EQUAL, 0, end)
            for start, end in zip(starts, ends, strict=True)
        ]

    def unchanged_since(self, revision: int) -> Compare:
        """Return the condition that nothing was recorded after a revision."""
        unchanged = ops.modified(self.prefix, "<", revision + 1)
        return msgspec.structs.replace(unchanged, range_end=ops.prefix_end(self.prefix))

    def build_record_action_op(self, act: UserAction) -> Put:
        """Build the operation that appends a user's action to the job's journal."""
        return ops.put(self.prefix + ACTS.encode(), msgspec.json.encode(act), sequence=True)

    def build_undo_request_op(self, act: UserAction) -> TxnOp:
        """Build the operation that asks the job to cancel and undo, unless it was asked before."""
        return ops.txn([ops.missing(self.undo)], [ops.put(self.undo, msgspec.json.encode(act))])

    def sending(self, name: str, signal: SentSignal) -> Put:
        """Build the operation that sends a signal to the job.

        Raises:
            Misuse: the name is invalid, or the value is too large.
        """
        prefix = self.signals_named(check_signal_name(name))
        if len(signal.value) > SIGNAL_BYTES_MAX:
            detail = (
                f"signal {name} takes {len(signal.value)} bytes; the maximum is {SIGNAL_BYTES_MAX}"
            )
            raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)
        return ops.put(prefix, msgspec.msgpack.encode(signal), sequence=True)

    def build_await_op(self, lists: Sequence[Sequence[str]]) -> TxnOp:
        """Build the operation that has this job woken when all jobs of any list have finished.

        If the ids do not fit into one value, the job waits for the last ids of each list, and then
        checks again. Lists beyond the limit are noticed when one of the stored lists has finished.
        """
        if not lists:
            return ops.delete(self.awaited)
        ids_max = AWAITED_BYTES_MAX // (
            max(len(job_id) for job_ids in lists for job_id in job_ids) + 5
        )
        stored_lists = [job_ids[-max(ids_max // len(lists), 1) :] for job_ids in lists[:ids_max]]
        return ops.put(self.awaited, msgspec.json.encode(stored_lists))


SIGNAL_BYTES_MAX = 1022 * 1024  # its record must also fit


def _encode_for_redo(job: Job) -> bytes:
    """Encode a job without its history, for a redo; b"" if it exceeds REDO_BYTES_MAX."""
    try:
        value = encode_job(msgspec.structs.replace(job, history=()) if job.history else job)
    except Misuse:
        return b""
    return value if len(value) <= REDO_BYTES_MAX else b""


def build_cancel_to_undo_op(keys: FlowKeys, reason: str, now_unix_ms: int) -> TxnOp:
    """Build the operation that turns a plain cancel request into a request to undo.

    Nothing changes if the request was replaced meanwhile, such as by one without undo.
    """
    cancel_key = keys.places.cancel(keys.id)
    undo_request = keys.build_undo_request_op(UserAction(reason, unix_ms=now_unix_ms))
    request = cause_codes.encode_cancel_request(reason)
    return ops.txn([ops.value(cancel_key, "==", request)], [ops.delete(cancel_key), undo_request])


def undo_advice(job_id: JobId) -> str:
    """Return what people can do about a dead job whose undos have not run."""
    return (
        f"`coord job retry --undo {job_id}` runs the undos; without --undo, the job continues "
        "where it stopped"
    )


def decode_awaited(value: bytes) -> list[list[JobId]]:
    """Decode the lists of jobs that a durable function waits for; [] if unreadable."""
    try:
        lists = msgspec.json.decode(value, type=list[list[str]])
        return [[JobId.parse(job) for job in job_ids] for job_ids in lists]
    except (*UNREADABLE, CoordError):
        return []


def is_undone(record: bytes) -> bool:
    """Tell whether an `@undoing` record is DONE, without importing `flows.records`."""
    try:
        return msgspec.msgpack.decode(record, type=list)[1:2] == [0]
    except UNREADABLE:
        return False


def decode_suspension(record: bytes) -> tuple[str, str]:
    """Return the line and note of a suspension record, without importing `flows.records`."""
    try:
        fields = dict(enumerate(msgspec.msgpack.decode(record, type=list)))
    except UNREADABLE:
        return "", "its record is unreadable"
    return str(fields.get(5, "")), str(fields.get(13, ""))
