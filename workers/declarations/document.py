"""Converts between a manifest and the plain data of a YAML, TOML or JSON file. No I/O."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
from attrs import frozen

from coord.aliases import alias_of, from_data, resolved_names, unit_of
from coord.durations import exact_text
from coord.errors import Misuse
from coord.workers.declarations.store import ManifestStore
from coord.workers.gates.gate import Gate, check_gate
from coord.workers.jobs.quota import Quota, parse_size
from coord.workers.limits.rule import Limit
from coord.workers.pipelines.building.pipeline_data import pipeline_as_data, without_remarks
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.kind import Definition
from coord.workers.schedules.pauses.gaps import LEFT_OUT, describe_upcoming_gaps
from coord.workers.schedules.settings import (
    MAPPINGS,
    RETRY_FOR,
    checked_settings,
    stated_settings,
    with_default_overlap,
    with_retry_for,
    with_settings,
)

SECTIONS = ("schedules", "gates", "limits", "quotas")
ENTRIES_MAX = 10_000
DataPath = tuple[str | int, ...]


class InvalidEntry(Misuse):
    """An error in a manifest. `path` locates the entry in the data, and `subject` names it."""

    def __init__(self, message: str, path: DataPath, subject: str = "") -> None:
        super().__init__(subject + message)
        self.path = path
        self.subject = subject


@frozen
class Manifest:
    """A file's definitions by their path in its data. `source` is its declared name, or ""."""

    source: str
    definitions: dict[DataPath, Definition[Any]]


def parse_manifest(
    data: object, store: ManifestStore, find_pipeline: Callable[[str], Pipeline]
) -> Manifest:
    """Parse and validate the data of a manifest file.

    Args:
        data: the parsed content of the file.
        store: gives the kinds, and the declarations of job functions.
        find_pipeline: returns a pipeline that the file refers to.

    Raises:
        InvalidEntry: any part of the data is invalid.
    """
    with locate_errors(()):
        sections = resolved_names(_parse_mapping(data), ("source", *SECTIONS))
        if not sections.keys() & SECTIONS:  # a truncated file must not remove everything
            raise Misuse(
                "there are no schedules, gates or limits; if that is intended, write schedules: {}"
            )
    with locate_errors(("source",)):
        source = from_data(sections.get("source", ""), str)
    definitions: dict[DataPath, Definition[Any]] = {}
    for section in SECTIONS:
        names = set()
        for path, name, entry in _iter_entries(section, sections.get(section, {})):
            with locate_errors(path, f"{section[:-1]} {name}: "):
                definitions[path] = _parse_definition(
                    section, name, _parse_mapping(entry, section), store, find_pipeline
                )
                if definitions[path].name in names:
                    raise Misuse("its name is given twice")
                names.add(definitions[path].name)
    return Manifest(source, definitions)


def manifest_as_data(
    definitions: Sequence[Definition[Any]], store: ManifestStore
) -> dict[str, Any]:
    """Convert definitions to the data of a file, omitting defaults and declared options."""
    data: dict[str, Any] = {section: {} for section in SECTIONS}
    for definition in definitions:
        assert definition.value is not None
        if definition.kind is store.schedules:
            entry = stated_settings(definition.value, store.schedules.catalog)
            entry.pop("overlap", None)
            if with_default_overlap(entry)["overlap"] is not definition.value.overlap:
                entry["overlap"] = definition.value.overlap
            now_unix_ms = store.schedules.context.timer.now_unix_ms()
            if omitted_stops := describe_upcoming_gaps(definition.value.rule, now_unix_ms):
                entry[LEFT_OUT] = omitted_stops
            if "pipeline" in entry:
                entry["pipeline"] = pipeline_as_data(entry["pipeline"], store.schedules.catalog)
        else:
            entry = msgspec.to_builtins(definition.value)
            entry.pop("name", None)
        plain = msgspec.to_builtins(entry, builtin_types=(bytes,))
        data[f"{definition.kind.name}s"][definition.name] = _standardize_spelling(plain)
    if not data["quotas"]:
        del data["quotas"]  # older versions refuse the section
    return data


@contextmanager
def locate_errors(path: DataPath, subject: str = "") -> Iterator[None]:
    """Convert a validation error in the block to an InvalidEntry at `path`."""
    try:
        yield
    except (Misuse, msgspec.ValidationError) as error:
        raise InvalidEntry(str(error), path, subject) from None


def _parse_definition(
    section: str,
    name: str,
    entry: dict[str, Any],
    store: ManifestStore,
    find_pipeline: Callable[[str], Pipeline],
) -> Definition[Any]:
    if section == "limits":
        return store.limits.definition(name, from_data(entry, Limit))
    if section == "quotas":
        entry = resolved_names(entry, Quota.__struct_fields__)
        if isinstance(entry.get("max_bytes"), str):
            entry["max_bytes"] = parse_size(entry["max_bytes"])
        return store.quotas.definition(name, from_data(entry, Quota))
    if section == "gates":
        if entry.setdefault("name", name) != name:
            raise Misuse("its `name` field differs from the key of the entry")
        gate = from_data(entry, Gate)
        check_gate(gate)
        return Definition(store.gates, name, gate)
    settings = checked_settings({key: entry[key] for key in entry if key != RETRY_FOR})
    if isinstance(settings.get("pipeline"), str):
        settings["pipeline"] = find_pipeline(settings["pipeline"])
    schedule = with_settings(name, None, with_default_overlap(settings), store.schedules.catalog)
    if RETRY_FOR in entry:
        if "attempts_max" in settings:
            raise Misuse(
                f"{RETRY_FOR} and max_attempts are mutually exclusive; give only one of them"
            )
        schedule = with_retry_for(schedule, entry[RETRY_FOR], store.schedules.catalog)
    return store.schedules.definition(schedule, settings)


def _iter_entries(section: str, entries: object) -> Iterator[tuple[DataPath, str, object]]:
    """Yield the path, name and data of each entry in a section, which is a dict or a list."""
    if not isinstance(entries, dict | list):
        raise InvalidEntry(
            f"{section} needs entries by name; for an empty section, write {{}}", (section,)
        )
    if len(entries) > ENTRIES_MAX:
        raise InvalidEntry(f"{len(entries)} {section}; the maximum is {ENTRIES_MAX}", (section,))
    if isinstance(entries, dict):
        yield from (((section, str(name)), str(name), entries[name]) for name in entries)
        return
    for number, raw_entry in enumerate(entries):
        with locate_errors((section, number)):
            entry = _parse_mapping(raw_entry, section)
            key = next((key for key in entry if str(key).lower() == "name"), None)
            if key is None:
                raise Misuse(f"an entry in a list of {section} needs a name")
        yield (section, number), str(entry.pop(key)), entry


def _parse_mapping(data: object, section: str = "") -> dict[str, Any]:
    """Return `data` without its remark fields. Raises Misuse if it is not a mapping."""
    mapping = without_remarks(data, has_description=section == "schedules")
    if not isinstance(mapping, dict):
        raise Misuse("it is empty" if data is None else f"expected settings, got {data!r:.40}")
    return mapping


def _standardize_spelling(plain: object) -> Any:
    """Rewrite option names and durations in their standard form, except in users' values."""
    if isinstance(plain, list | tuple):
        return [_standardize_spelling(element) for element in plain]
    if not isinstance(plain, dict):
        return plain
    standardized = {}
    for name, value in plain.items():
        if name not in MAPPINGS:
            value = exact_text(value) if unit_of(name) == "ms" else _standardize_spelling(value)
        standardized[alias_of(name) or name] = value
    return standardized
