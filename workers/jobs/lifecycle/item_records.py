"""Records what the jobs of a scheduled pipeline have done, so that a rerun does not repeat it.

    group/@items/SCHEDULE/MS/PIPELINE/STAGE/JOB   how a job ended        value: ItemRecord
    group/@items/SCHEDULE/MS/PIPELINE/STAGE/      the stage has opened   value: "" or INCOMPLETE

The transaction that ends a job writes its record, so a result is never stored without it. A
record does not name its item. The reader finds that from the arguments, so a stage can declare or
change its `item_key` later. See `pipelines.items` for how the records are used.
"""

from typing import cast

import msgspec

from coord.client import ops
from coord.protocol.limits import KIB
from coord.protocol.requests import TxnOp
from coord.workers.jobs.fields.names import PIPELINE_GROUPS
from coord.workers.jobs.job import Job, JobId, JobOutcome, is_json, own_args, type_notes_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunInfo, run_of
from coord.workers.jobs.states import State

VALUE_BYTES_MAX = 128 * KIB  # for the arguments, and for the result; both go into the next job
INCOMPLETE = b"incomplete"  # the pipeline has run jobs of the stage without recording them


class ItemRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """How one job ended. The arguments and the result are empty if they were too large.

    Attributes:
        name: the name of its function.
        args: its arguments, from `encode_value`.
        is_done: whether it succeeded. If not, nobody knows whether it had its effect.
        result: its result, in the same encoding.
        key: the idempotency key that the steward gave it, if any.
        arg_notes, result_note: the type notes of these values.
    """

    name: str
    args: bytes
    is_done: bool = False
    result: bytes = b""
    key: str = ""
    arg_notes: dict[str, str] = {}
    result_note: str = ""

    @property
    def plain_args(self) -> dict[str, object]:
        """The decoded arguments."""
        return cast("dict[str, object]", decode_value(self.args))


_JSON = b"j"
_MSGPACK = b"m"
encode_record = msgspec.msgpack.Encoder().encode
decode_record = msgspec.msgpack.Decoder(ItemRecord).decode


def encode_value(plain: object) -> bytes:
    """Encode a value as JSON if possible, else as msgpack. The first byte says which."""
    if is_json(plain):
        return _JSON + msgspec.json.encode(plain)
    return _MSGPACK + msgspec.msgpack.encode(plain)


def decode_value(value: bytes) -> object:
    """Decode the result of `encode_value`."""
    return (msgspec.json if value[:1] == _JSON else msgspec.msgpack).decode(value[1:])


def records_prefix(places: Places, run: RunInfo, pipeline: str = "", stage: str = "") -> bytes:
    """Return the prefix of the records of a scheduled time, or of one stage of one of its runs."""
    prefix = places.items(run.schedule) + b"%016x/" % max(run.due_unix_ms, 0)
    return prefix + f"{pipeline}/{stage}/".encode() if pipeline else prefix


def build_record_ops(places: Places, job_id: JobId, job: Job, outcome: JobOutcome) -> list[TxnOp]:
    """Build the operations that record the end of a job, if it may have had an effect."""
    note = job._stage_note
    run = run_of(job)
    if note is None or not note.is_recorded or run is None:
        return []
    pipeline, _, stage = job.group.removeprefix(PIPELINE_GROUPS).partition(".")
    key = records_prefix(places, run, pipeline, stage) + job_id.encode()
    is_done = outcome.state is State.DONE
    if is_done and not outcome._has_read_key and (outcome.skipped or not note.key):
        return [ops.delete(key)] if job.history else []  # the record of an earlier failure
    result = _JSON + bytes(outcome.result)
    if outcome.result_msgpack:
        result = _MSGPACK + outcome.result_msgpack
    record = ItemRecord(
        job.name,
        _unless_too_large(encode_value(own_args(job.args))),
        is_done,
        _unless_too_large(result) if is_done and not outcome.pages else b"",
        note.key,
        type_notes_of(job),
        outcome._type_note,
    )
    return [ops.put(key, encode_record(record))]


def outcome_of(record: ItemRecord, now_unix_ms: int) -> JobOutcome:
    """Return the outcome for an item that keeps the result of a record, and does not run."""
    outcome = JobOutcome(
        State.DONE, record.name, ended_unix_ms=now_unix_ms, _type_note=record.result_note
    )
    if record.result[:1] == _JSON:
        return msgspec.structs.replace(outcome, result=msgspec.Raw(record.result[1:]))
    return msgspec.structs.replace(outcome, result_msgpack=record.result[1:])


def _unless_too_large(value: bytes) -> bytes:
    return value if len(value) <= VALUE_BYTES_MAX else b""
