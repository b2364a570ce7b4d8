"""Compares the items of a stage that has an `item_key` with what earlier runs have recorded.

| the item | its job |
|---|---|
| has no record | runs as "new" |
| last succeeded with equal arguments | is "unchanged": it does not run, and keeps its result |
| last succeeded with other arguments | runs as "changed", and can read that success |
| may have had an effect that is not recorded | is "uncertain": it fails until a person retries it |

Arguments are equal if they have the same `canonical_form`, and their type notes name no different
classes. If only a class differs, the item is changed if its function accepts both classes.
Otherwise the class may only have been renamed, so the item is uncertain. The steward does not know
the function, so it lists such an item as changed, and the worker decides; see `StageNote`.

An uncertain item cannot rely on its old idempotency key, because providers forget keys. If a person
retries it with equal arguments, it still gets that key.

An item without a record is also uncertain if its stage has run for this period without recording
its items. That is so after the records have expired, before format level 8, and for an undeclared
stage whose jobs never read `ctx.key`. It is also so if a run for another scheduled time has
processed the data, such as a merged late run.
"""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal, Self

import msgspec
from attrs import define, field, frozen

from coord.errors import ErrorCode, Misuse, error_from
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.calls.result_references import is_reference
from coord.workers.jobs.fields.encoded import split_encoded
from coord.workers.jobs.fields.stage_note import StageNote
from coord.workers.jobs.fields.templates import filled
from coord.workers.jobs.fields.type_notes import decode_root, find_changed_classes, notes_in_headers
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.item_records import (
    VALUE_BYTES_MAX,
    ItemRecord,
    decode_record,
    encode_record,
    encode_value,
    records_prefix,
)
from coord.workers.pipelines.items.canonical_form import canonical_form
from coord.workers.pipelines.items.encoded_constants import (
    digest_of_constants,
    list_equal_constants,
)
from coord.workers.pipelines.other_runs import OtherRuns
from coord.workers.pipelines.run import Run, StageHistory
from coord.workers.pipelines.spec import JobTemplate, Stage

PAGE_RECORDS = 1000
ITEMS_LISTED = 100  # of each kind

ItemKind = Literal["new", "changed", "uncertain", "vanished", "unchanged"]

_FAILED = "an earlier job for it has failed or was cancelled, and may have had its effect"
_OTHER_WORK = "a run with other parameters has processed it"
_UNRECORDED = "an earlier run of this period may have processed it, but has no record of its items"
_OTHER_CLASS = "only its class has changed, and its function does not accept all of: {:.200}"
_NO_RESULT = f"its earlier result was not kept, because it is larger than {VALUE_BYTES_MAX} bytes"


class ItemChange(msgspec.Struct, frozen=True):
    """One item that differs from the earlier runs of its period.

    Attributes:
        item: its `item_key`, filled in.
        kind: "new", "changed", "uncertain" or "vanished".
        before: the arguments of its last success; None if it has none.
        after: its arguments in this run; None if it has vanished.
        why: why it is uncertain.
    """

    item: str
    kind: ItemKind
    before: dict[str, Any] | None
    after: dict[str, Any] | None
    why: str = ""


class ItemChanges(msgspec.Struct, frozen=True):
    """The number of a stage's items of each kind, and the items that differ."""

    counts: dict[str, int]
    listed: tuple[ItemChange, ...]

    @classmethod
    def of(cls, changes: Iterable[ItemChange], *, all_items: bool) -> Self:
        """Count some items, and list the first 100 of each kind, or all."""
        counts = Counter[str]()
        listed = []
        for change in changes:
            counts[change.kind] += 1
            if change.kind != "unchanged" and (all_items or counts[change.kind] <= ITEMS_LISTED):
                listed.append(change)
        return cls(dict(counts), tuple(listed))


@define
class _Item:
    """An item's last success, and its failures since then."""

    success: ItemRecord | None = None
    failures: list[ItemRecord] = field(factory=list)


@frozen
class Comparison:
    """What the earlier runs of a period have done with the items of one stage.

    Attributes:
        stage: the definition of the stage.
        items: their records, by item.
        foreign: the items of runs with other parameters.
        lacks_records: whether an item without a record may have been processed too.
        seed: differs between all openings of all stages, and makes new keys unique.
    """

    stage: Stage
    items: Mapping[str, _Item]
    foreign: frozenset[str]
    lacks_records: bool
    seed: str

    def item_of(self, call: JobTemplate) -> str:
        """Return the item of a job.

        Raises:
            Misuse: the item cannot be named, or its arguments are too large to record.
        """
        item = filled(call.name, self.stage.item_key, call.args)
        if any(map(is_reference, call.args.values())) or (
            len(encode_value(call.args)) > VALUE_BYTES_MAX
        ):
            detail = (
                f"the arguments of item {item!r:.100} take more than {VALUE_BYTES_MAX} bytes, "
                "the maximum with item_key. Pass a checksum and the location of the data instead"
            )
            raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)
        return item

    def classify(self, item: str, call: JobTemplate) -> tuple[ItemKind, str]:
        """Return the kind of an item, and for an uncertain one the reason."""
        known = self.items.get(item)
        if known is None:
            if item in self.foreign:
                return "uncertain", _OTHER_WORK
            return ("uncertain", _UNRECORDED) if self.lacks_records else ("new", "")
        if known.failures or known.success is None:
            return "uncertain", _FAILED
        if not known.success.result:
            return "uncertain", _NO_RESULT
        return ("unchanged" if self._is_same_call(known.success, call) else "changed"), ""

    def decide(self, call: JobTemplate, note: StageNote) -> StageNote | ItemRecord:
        """Return the note for a job that runs, or the record whose result it keeps."""
        item = self.item_of(call)
        kind, why = self.classify(item, call)
        known = self.items.get(item, _Item())
        if known.success and kind == "unchanged":
            return known.success
        old_keys = (failed.key for failed in known.failures if self._is_same_call(failed, call))
        new_key = hashlib.sha256(f"{self.seed}/{item}".encode(errors="replace")).hexdigest()[:32]
        classes = set[str]()
        if known.success and kind == "changed" and self._has_same_values(known.success, call):
            classes = _find_classes(known.success.arg_notes, call)
            why = _OTHER_CLASS.format(", ".join(sorted(classes)))
        return msgspec.structs.replace(
            note,
            changed_classes=tuple(sorted(classes)),
            key=next(filter(None, old_keys), new_key),
            previous=encode_record(known.success) if known.success else b"",
            doubt=why and f"item {item!r:.100} did not run, because {why}",
        )

    def summarize(self, calls: list[JobTemplate], *, all_items: bool = False) -> ItemChanges:
        """Compare all jobs of the stage with their records.

        Raises:
            Misuse: two jobs have the same item, or as for `item_of`.
        """
        return ItemChanges.of(self._iter_changes(calls), all_items=all_items)

    def _iter_changes(self, calls: list[JobTemplate]) -> Iterator[ItemChange]:
        seen = set()
        for call in calls:
            item = self.item_of(call)
            if item in seen:
                detail = (
                    f"two jobs have the item {item!r:.100}, but item_key="
                    f"{self.stage.item_key!r} must be different for each job. Merge these jobs, "
                    "or add another field to item_key"
                )
                raise error_from(ErrorCode.INVALID_OPTION, detail)
            seen.add(item)
            kind, why = self.classify(item, call)
            yield ItemChange(item, kind, self._get_earlier_args(item), call.args, why)
        for item in sorted(self.items.keys() - seen):
            yield ItemChange(item, "vanished", self._get_earlier_args(item), None)

    def _get_earlier_args(self, item: str) -> dict[str, object] | None:
        success = self.items[item].success if item in self.items else None
        return success.plain_args if success else None

    def _is_same_call(self, record: ItemRecord, call: JobTemplate) -> bool:
        return self._has_same_values(record, call) and not _find_classes(record.arg_notes, call)

    def _has_same_values(self, record: ItemRecord, call: JobTemplate) -> bool:
        recorded_args = record.plain_args
        before, encoded_before = split_encoded(recorded_args)
        after, encoded_after = split_encoded(call.args)
        if (encoded_before or encoded_after) and (
            digest_of_constants(recorded_args) not in list_equal_constants(call)
        ):
            return False
        names = after.keys() - {self.stage.id_arg}  # the pipeline's ID differs even for equal work
        notes = notes_in_headers(call.headers)
        return names == before.keys() - {self.stage.id_arg} and all(
            _is_equal(
                before[name], record.arg_notes.get(name, ""), after[name], notes.get(name, "")
            )
            for name in names
        )


def compare_calls(
    stage: Stage, earlier_calls: Iterable[JobTemplate], calls: Iterable[JobTemplate]
) -> Iterator[ItemChange]:
    """Compare two lists of a stage's jobs. Without `item_key`, only equal jobs are the same item.

    Raises:
        Misuse: an item cannot be named.
    """

    def content_of(call: JobTemplate) -> dict[str, object]:
        return {name: value for name, value in call.args.items() if name != stage.id_arg}

    def item_of(call: JobTemplate) -> str:
        return filled(call.name, stage.item_key, call.args) if stage.item_key else call.name

    def identify(call: JobTemplate) -> object:
        return item_of(call), None if stage.item_key else canonical_form(content_of(call))

    unmatched = defaultdict[object, list[JobTemplate]](list)
    for call in earlier_calls:
        unmatched[identify(call)].append(call)
    for call in calls:
        if namesakes := unmatched.get(identify(call)):
            earlier = namesakes.pop()
            classes = _find_classes(notes_in_headers(earlier.headers), call)
            is_same = not classes and _is_equal(content_of(earlier), "", content_of(call), "")
            kind: ItemKind = "unchanged" if is_same else "changed"
            yield ItemChange(item_of(call), kind, earlier.args, call.args)
        else:
            yield ItemChange(item_of(call), "new", None, call.args)
    for call in (*namesakes for namesakes in unmatched.values()):
        yield ItemChange(item_of(call), "vanished", call.args, None)


def _find_classes(earlier_notes: Mapping[str, str], call: JobTemplate) -> set[str]:
    """Return the classes in which a call differs from an earlier one with equal values."""
    return {
        *find_changed_classes(decode_root(earlier_notes[name]), decode_root(note))
        for name, note in notes_in_headers(call.headers).items()
        if earlier_notes.get(name, note) != note
    }


def _is_equal(before: object, note_before: str, after: object, note_after: str) -> bool:
    """Compare two plain values. The same plain form is enough, because a note may be missing."""
    if before == after or canonical_form(before) == canonical_form(after):
        return True
    roots = map(decode_root, (note_before, note_after))
    first, second = map(canonical_form, (before, after), roots, strict=True)
    return first == second


async def read_comparison(
    job_space: JobSpace,
    pipeline: str,
    run: Run,
    stage: Stage,
    history: StageHistory,
    others: OtherRuns,
) -> Comparison:
    """Read the records that a stage's items had when it opened."""
    items: dict[str, _Item] = {}
    foreign = set()
    lacks_records = history.lacks_records
    for earlier_id, record in await _read_records(job_space, run, stage, history.revision):
        item = _find_item(stage, record)
        if item is None:
            lacks_records |= earlier_id not in others.other_work
        elif earlier_id in others.other_work:
            foreign.add(item)
        elif record.is_done:
            items[item] = _Item(record)
        else:
            items.setdefault(item, _Item()).failures.append(record)
    seed = f"{pipeline}/{run.started_unix_ms}/{stage.name}/{history.revision}"
    return Comparison(stage, items, frozenset(foreign), lacks_records, seed)


async def _read_records(
    job_space: JobSpace, run: Run, stage: Stage, revision: int
) -> list[tuple[str, ItemRecord]]:
    """Return a stage's records up to a revision, oldest first, each with its pipeline.

    The stage inherits the records of a former stage with the same function.
    """
    assert run.info is not None
    prefix = records_prefix(job_space.places, run.info)
    functions = {call.name for call in stage.calls}
    records = []
    async for page in Pages(job_space.client, prefix, limit=PAGE_RECORDS):
        for kv in page.kvs:
            pipeline, name, job = kv.key.removeprefix(prefix).decode().split("/", 2)
            is_former = name not in run.stages and not run.is_partial
            if job and kv.mod_revision <= revision and (name == stage.name or is_former):
                record = decode_record(kv.value)
                if name == stage.name or record.name in functions:
                    records.append((kv.mod_revision, pipeline, record))
    records.sort(key=lambda entry: entry[0])
    return [(pipeline, record) for _, pipeline, record in records]


def _find_item(stage: Stage, record: ItemRecord) -> str | None:
    """Return the item of a record; None if its arguments are missing, or have another form."""
    try:
        return filled(record.name, stage.item_key, record.plain_args) if record.args else None
    except Misuse:
        return None
