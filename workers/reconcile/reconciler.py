"""Applies declarations to the store.

A definition and the record of its declaration are written in one transaction, on the condition
that neither has changed since it was read. An edit at the same moment is therefore never lost, and
a declaration whose answer was lost can be repeated.

coord records declarations under `declared/` in the job space. If a role can write schedules but not
these records, `app.schedule` overwrites manual edits and logs a warning.
"""

import logging
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import msgspec
from attrs import Factory, define, evolve, frozen

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.activity import ActivityLog, is_person
from coord.workers.jobs.fields.unknown_fields import check_known
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.reconcile.kind import (
    WITH_CONFLICTS,
    Definition,
    Kind,
    LastDeclared,
    decode_record,
    record_key,
)
from coord.workers.reconcile.merge import changed_fields, field_label
from coord.workers.reconcile.plan import EXISTS, Change, Drift, Plan, drift_of, plan

CONFLICTS_MAX = 100  # of each kind, in one read

log = logging.getLogger("coord.workers")


@define
class Collected:
    """Declarations whose application is deferred, by source name; "" for no source."""

    sources: dict[str, list[Definition[Any]]] = Factory(dict)
    is_open: bool = True


_collected: ContextVar[Collected | None] = ContextVar("declarations", default=None)


@contextmanager
def collecting() -> Iterator[Collected]:
    """Collect the declarations that are made within the block, instead of applying them."""
    collected = Collected()
    token = _collected.set(collected)
    try:
        yield collected
    finally:
        collected.is_open = False  # for tasks that were started inside, and live on
        _collected.reset(token)


def is_collecting() -> bool:
    """Tell whether a `collecting` block is active."""
    collected = _collected.get()
    return collected is not None and collected.is_open


def collect(*definitions: Definition[Any], source: str = "") -> bool:
    """Add definitions to the active `collecting` block; return False if there is none."""
    collected = _collected.get()
    if collected is None or not collected.is_open:
        return False
    collected.sources.setdefault(source, []).extend(definitions)
    return True


@frozen
class Reconciler:
    """Applies declarations in one space."""

    client: KeyStore
    places: Places
    activity: ActivityLog

    async def declare[T](self, definition: Definition[T]) -> None:
        """Apply one declaration of a program, and log what keeps it from taking effect."""
        if collect(definition):
            return
        change = None
        with if_permitted():
            change = await self._apply(definition, "")
        if change is None:  # until it is renewed, a role of 0.4.0 may not write the record
            change = await self._apply(definition, "", has_record=False)
            key = record_key(self.places, change.kind, change.name).decode(errors="replace")
            if change.action == "change":
                text = "this user may not write %s, so manual edits are overwritten"
                log.warning(f"{text}; see coord role renew", key)
        log_drift(change)

    async def with_removals(
        self,
        source: str,
        definitions: Sequence[Definition[Any]],
        kinds: Sequence[Kind[Any]],
        **settings: Any,
    ) -> list[Definition[Any]]:
        """Return a source's definitions in the order of `kinds`, followed by its removals.

        Args:
            source: the name of the source, from `source_name`.
            definitions: all that it declares.
            kinds: all kinds; they replace those of the definitions.
            settings: `overwrite`, `by` and `why`, for definitions that have none of their own.

        Raises:
            Misuse: the source declares something twice.
        """
        declared: list[Definition[Any]] = []
        removals: list[Definition[Any]] = []
        for kind in kinds:
            names: set[str] = set()
            for definition in (
                definition for definition in definitions if definition.kind.name == kind.name
            ):
                if definition.name in names:
                    detail = f"{source} declares {kind.name} {definition.name!r} twice"
                    raise Misuse(detail)
                names.add(definition.name)
                declared.append(evolve(definition, kind=kind).with_defaults(**settings))
            removals[:0] = [
                Definition(kind, name, None, **settings)
                for name, record in (await self.records(kind)).items()
                if record.source == source and name not in names
            ]
        return declared + removals

    async def diff(self, source: str, definitions: Sequence[Definition[Any]]) -> list[Change]:
        """Return the changes that `apply` would make; raise NotDone if it would reject any."""
        return [(await self._prepare(definition, source))[0].change for definition in definitions]

    async def apply(self, source: str, definitions: Sequence[Definition[Any]]) -> list[Change]:
        """Apply definitions one by one. Call `diff` first, so that a faulty one changes nothing."""
        return [await self._apply(definition, source) for definition in definitions]

    async def records[T](self, kind: Kind[T], name: str = "") -> dict[str, LastDeclared]:
        """Read the declaration records of a kind, or of one name; empty without permission."""
        prefix = record_key(self.places, kind.name)
        kvs: Mapping[bytes, KeyValue] = {}
        with if_permitted():
            kvs, _ = await read_all(self.client, prefix + name.encode(), prefix=not name)
        decoded = ((key, decode_record(kvs[key].value)) for key in sorted(kvs))
        return {key.removeprefix(prefix).decode(): record for key, record in decoded if record}

    async def conflicts[T](self, kind: Kind[T]) -> list[Change]:
        """Return the definitions of a kind that are in conflict with their sources."""
        prefix = record_key(self.places, kind.name)
        changes = []
        pages = Pages(self.client, prefix, limit=CONFLICTS_MAX, value_prefix=WITH_CONFLICTS)
        for kv in [*page.kvs async for page in pages]:
            name = kv.key.removeprefix(prefix).decode(errors="replace")
            if (record := decode_record(kv.value)) and record.conflicts:
                stored = only(await self.client.get(kind.key(name)))
                current_drift = drift(kind, kind.decode(stored.value) if stored else None, record)
                if current_drift.conflicts:
                    changes.append(Change(kind.name, name, "keep", (), current_drift))
        return changes

    async def replaced(self, kind: str, name: str, by: str = "") -> None:
        """Handle a direct removal or replacement of a definition.

        If a program made the change, the declaration is forgotten. A person's change is a manual
        edit, so the record stays.
        """
        if not is_person(by):
            await self.forget(kind, name)

    async def forget(self, kind: str, name: str) -> None:
        """Delete the record of a declaration, so that the next one counts as the first."""
        with if_permitted():
            await self.client.txn(success=[ops.delete(record_key(self.places, kind, name))])

    async def _apply[T](
        self, definition: Definition[T], source: str, *, has_record: bool = True
    ) -> Change:
        """Commit one definition, or keep its older defaults if the user may not replace them."""
        if not definition.may_keep_older_defaults or definition.value is None:
            return await self._commit(definition, source, has_record=has_record)
        with if_permitted():
            return await self._commit(definition, source, has_record=has_record)
        kind = definition.kind
        for value in kind.list_older_forms(await kind.normalize(definition.value)):
            with if_permitted():  # it is refused too, unless this form is the stored one
                older = evolve(definition, value=value)
                change = await self._commit(older, source, has_record=has_record)
                log.warning(
                    "%s %s: it keeps the defaults of an earlier release, because this user may not "
                    "change it; declare it once as an operator",
                    kind.name,
                    definition.name,
                )
                return change
        return await self._commit(definition, source, has_record=has_record)  # raises the refusal

    async def _commit[T](
        self, definition: Definition[T], source: str, *, has_record: bool
    ) -> Change:
        """Plan and commit one definition, retrying after concurrent changes."""
        for _ in range(TRIES_MAX):
            planned, txn = await self._prepare(definition, source, has_record=has_record)
            if not txn.ops or (await self.client.txn(txn.compare, txn.ops)).succeeded:
                await self._record_activity(definition, planned)
                return planned.change
        raise Contended

    async def _prepare[T](
        self, definition: Definition[T], source: str, *, has_record: bool = True
    ) -> tuple[Plan[T], PendingTxn]:
        """Read the stored state; return the plan for a definition, and its transaction."""
        kind = definition.kind
        name = definition.name
        if definition.value is not None:
            definition = evolve(definition, value=await kind.normalize(definition.value))
        declaration_key = record_key(self.places, kind.name, name)
        keys = (kind.key(name), declaration_key) if has_record else (kind.key(name),)
        reply = await self.client.txn(success=[ops.get(key) for key in keys])
        kvs = dict(zip(keys, map(only, reply.replies), strict=True))
        stored_kv = kvs[keys[0]]
        stored = kind.decode(stored_kv.value) if stored_kv else None
        record_kv = kvs.get(declaration_key)
        record = decode_record(record_kv.value) if record_kv else None
        if definition.value is None and (record is None or record.source != source):
            kept = Change(kind.name, name, "keep", (), Drift(source))  # another source has it now
            return Plan(kept, stored, record, ()), PendingTxn((), ())
        if record and stored is not None:
            _check_takeover(definition, source, record)
        base = None
        if has_record:
            base = record or await _infer_record(definition, stored)
        earlier_versions = await kind.versions(name) if source and stored is None else []
        restore_switches = None if stored is None else await kind.read_manual_switches(name, stored)
        make_plan = partial(
            plan,
            definition=definition,
            source=source,
            stored=stored,
            record=base,
            removed=earlier_versions[-1] if earlier_versions else None,
            restore_switches=restore_switches,
        )
        planned: Plan[T] = make_plan()
        # A refusal would fail a whole deployment, so only an explicit request gets one.
        is_explicit = definition.overwrite or definition.recreates
        if planned.change.action == "change" and not is_explicit:
            assert stored is not None
            assert planned.value is not None
            if blocked := await kind.find_blocked_fields(stored, planned.value):
                planned = make_plan(blocked=blocked)
        # These conditions prevent overwriting a manual edit that is made after the read.
        compare = [ops.modified(key, "==", kv.mod_revision if kv else 0) for key, kv in kvs.items()]
        txn = PendingTxn((), ())
        if planned.changes_held_switch and definition.value is not None:
            kind = kind.recording_switches(definition.value)
        if planned.change.action != "keep" or planned.changes_held_switch:
            if stored_kv and planned.value is not None:
                check_known(stored_kv.value, kind.stored_as, f"{kind.name} {name!r}")
            txn = await kind.write(name, stored, planned.value, definition.by, definition.why)
        txn_ops = list(txn.ops)
        if has_record and planned.record != record:
            value = msgspec.json.encode(planned.record)
            txn_ops.append(
                ops.put(declaration_key, value) if planned.record else ops.delete(declaration_key)
            )
        return planned, PendingTxn((*compare, *txn.compare), tuple(txn_ops))

    async def _record_activity[T](self, definition: Definition[T], planned: Plan[T]) -> None:
        """Record a change in the activity log; without values, which may be secret."""
        change = planned.change
        by = definition.by
        # Programs may add many schedules, which would flood the activity log.
        is_routine = change.action == "add" and not (change.drift.source or is_person(by))
        if change.action != "keep" and not is_routine:
            fields = ", ".join(field_label(difference.field) for difference in change.changed)
            detail = "; ".join(filter(None, (definition.why, change.drift.source, fields)))
            action = "remove" if change.action == "remove" else "set"
            await self.activity.record(action, change.kind, change.name, detail, by)
        if planned.new_conflicts:
            await self.activity.record(
                "conflict", change.kind, change.name, conflict_text(change), by
            )


def source_name(given: str) -> str:
    """Normalize the name of a source, ignoring case and surrounding whitespace.

    Raises:
        Misuse: it is empty.
    """
    if not (name := unicodedata.normalize("NFKC", given).strip().casefold()):
        raise Misuse("a source needs a name")
    return name


def drift[T](kind: Kind[T], stored: T | None, record: LastDeclared) -> Drift:
    """Return how a stored definition differs from its last declaration."""
    declared = None if record.has_left else kind.decode(record.value)
    return drift_of(kind, record.source, stored, declared, record.conflicts)


def log_drift(change: Change) -> None:
    """Warn of a conflict, and of a declaration that a person has removed."""
    if change.drift.conflicts or any(edit.field == EXISTS for edit in change.drift.edits):
        log.warning(
            "%s %s: %s; pass overwrite=True to discard the manual change",
            change.kind,
            change.name,
            conflict_text(change),
        )


def conflict_text(change: Change) -> str:
    """Say why a declaration has not taken effect; without values, which may be secret."""
    first = change.drift.edits[0]
    if first.field != EXISTS:
        fields = ", ".join(map(field_label, change.drift.conflicts))
        return f"{fields} changed both in its source and manually; the manual edit is kept"
    if first.stored:
        return "it was deleted from its source, but is kept because it was edited manually"
    return "it was removed manually, and stays removed"


def _check_takeover[T](definition: Definition[T], source: str, record: LastDeclared) -> None:
    """Let an entry move to another source, but refuse a different entry with the same name."""
    kind = definition.kind
    if record.source in ("", source) or record.has_left or definition.overwrite:
        return
    earlier = kind.decode(record.value)
    if earlier is None or definition.value is None or kind.is_same_entry(earlier, definition.value):
        return
    detail = (
        f"the {kind.name} {definition.name!r} belongs to the source {record.source!r}, and runs "
        "another job. Give this one another name, or replace it with --overwrite (overwrite=True)"
    )
    raise Misuse(detail)


async def _infer_record[T](definition: Definition[T], stored: T | None) -> LastDeclared | None:
    """Infer a missing record if an earlier stored version equals the declaration.

    Definitions that were stored by 0.3.0, for example, have no record.
    """
    kind = definition.kind
    declared = definition.value
    if stored is not None and declared is not None:
        versions = [kind.fields(version) for version in await kind.versions(definition.name)]
        for candidate in (declared, *kind.list_older_forms(declared)):
            fields = kind.fields(candidate)
            if any(changed_fields(version, fields) <= definition.unstated for version in versions):
                return LastDeclared(value=kind.encode(candidate))
    return None
