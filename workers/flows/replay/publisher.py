"""What a function publishes for clients: state from its body, and streams from its steps."""

from collections import deque

import msgspec

from coord.workers.codecs.sealing import seal, unseal
from coord.workers.codecs.type_notes import pad_note
from coord.workers.flows.errors import Unkeepable
from coord.workers.flows.messages import APPEND_BYTES_MAX, APPEND_CHANGES_MAX, Append, Change, Edit
from coord.workers.flows.plain_values import BadValue, encode_value
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.run import Run
from coord.workers.flows.source import calling_line
from coord.workers.functions.context import NoRetry
from coord.workers.functions.publications import StoredItem, item_name
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.type_notes import encode_note, encode_refusal, has_sent_objects
from coord.workers.jobs.lifecycle.durable import STATE_NOTES, STATES, STREAM_ENDS
from coord.workers.values.note_writer import UNKNOWN, NoteWriter
from coord.workers.values.object_state import is_plain_value

VALUE_BYTES_MAX = 256 * 1024  # of a state, which is also in its record, and of an item
STREAMS_BYTES_MAX = 64 * 1024 * 1024  # per job; every member stores them
ITEM_BYTES = 200  # counted for each item beside its value


class Publisher:
    """The state and the streams of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._changed: set[str] = set()
        """The states that this run has written."""
        self._ends: dict[str, tuple[int, int]] = {}
        """For each stream, its number of items and its size."""
        self._streams_bytes = 0
        self._logged_refusals: set[str] = set()
        self._unsent: deque[tuple[Change, Change]] = deque()

    def restore(self, stream: str, end: bytes) -> None:
        """Note where a stored stream ends."""
        self._ends[stream] = msgspec.msgpack.decode(end, type=tuple[int, int])
        self._streams_bytes += self._ends[stream][1]

    def set_state(self, task_calls: TaskCalls, name: str, value: object) -> None:
        """Publish a value, unless an earlier run has: readers must not see a replay."""
        run = self._run
        codecs = self._run.declared.codecs
        subject = f"state {check_name('state', name)}"
        packed = _encode_published_value(subject, value)
        record_name = task_calls.name(f"@state.{name}")
        run.trail.reach(record_name)
        previous = run.journal.records.get(record_name)
        # Once a new release has set another value, the later calls must overwrite that.
        is_replay = (
            previous and name not in self._changed and unseal(codecs, previous.value) == packed
        )
        if is_replay or run.is_frozen:
            return
        note = self._encode_note(subject, value, packed)
        self._changed.add(name)
        stored = seal(codecs, packed)
        order = previous.order if previous else 0
        record = Record(
            Kind.STATE, Status.DONE, order, run.now_unix_ms(), line=calling_line(),
            value=stored, types=note,
        )  # fmt: skip
        record = record if previous else run.journal.numbered(record)
        put_note = [Change(Edit.PUT, STATE_NOTES + name, note)] if note else []
        run.journal.amend(record_name, record, Change(Edit.PUT, STATES + name, stored), *put_note)
        run.journal.make_urgent()

    def emit(self, stream: str, value: object, step: str, index: int) -> None:
        """Add an item to a stream; see StreamItem. Calls from several threads need a lock."""
        subject = f"an item of stream {check_name('stream', stream)}"
        packed = _encode_published_value(subject, value)
        note = self._encode_note(subject, value, packed)
        stored = seal(self._run.declared.codecs, packed)
        item_bytes = ITEM_BYTES + len(stored) + len(note)
        if self._streams_bytes + item_bytes > STREAMS_BYTES_MAX:
            raise NoRetry(f"the streams of this job are full: {STREAMS_BYTES_MAX >> 20} MiB")
        self._streams_bytes += item_bytes
        offset, size_bytes = self._ends.get(stream, (0, 0))
        end = self._ends[stream] = offset + 1, size_bytes + item_bytes
        item = msgspec.msgpack.encode(StoredItem(stored, offset, step, index, note))
        put_item = Change(Edit.PUT_ITEM, item_name(stream, offset), item)
        self._unsent.append(
            (put_item, Change(Edit.PUT, STREAM_ENDS + stream, msgspec.msgpack.encode(end)))
        )

    def next_append(self) -> Append | None:
        """Return the oldest unsent items, which then count as sent; None if there are none."""
        if not self._unsent:
            return None
        changes: list[Change] = []
        size_bytes = 0
        while self._unsent and len(changes) < APPEND_CHANGES_MAX and size_bytes < APPEND_BYTES_MAX:
            item, end = self._unsent.popleft()
            changes += (item, end)
            size_bytes += len(item.value)
        return Append(tuple(changes))

    def _encode_note(self, subject: str, value: object, packed: bytes) -> bytes:
        """Return the sealed type note of a value, or b""; raise Unkeepable if it is too large."""
        if is_plain_value(value, with_tuples=True):
            return b""
        writer = NoteWriter()
        plain = msgspec.msgpack.decode(packed)
        note = encode_note(writer.describe(value, UNKNOWN), plain)
        if refusal := writer.find_refusal():  # raising would repeat a step that had its effects
            message = f"{subject} can be read only as plain data: {refusal}"
            note = encode_refusal(message, plain)
            if message not in self._logged_refusals:
                self._logged_refusals.add(message)
                self._run.log.warning("%s", message)
        elif (size_bytes := len(packed) + len(note)) > VALUE_BYTES_MAX:
            if has_sent_objects(note):  # without the note, readers would validate them again
                raise Unkeepable(
                    f"{subject} is {size_bytes} bytes with its classes and attributes; the maximum"
                    f" is {VALUE_BYTES_MAX}"
                )
            return b""
        codecs = self._run.declared.codecs
        padded = pad_note(note) if codecs and codecs.encrypts else note
        return seal(codecs, msgspec.msgpack.encode(padded)) if note else b""


def _encode_published_value(subject: str, value: object) -> bytes:
    """Encode a state or stream item; raise Unkeepable if that fails or it is too large."""
    try:
        packed = encode_value(value)
    except BadValue as error:
        raise Unkeepable(f"{subject} cannot be stored: {error}") from None
    if len(packed) > VALUE_BYTES_MAX:
        raise Unkeepable(f"{subject} is {len(packed)} bytes; the maximum is {VALUE_BYTES_MAX}")
    return packed
