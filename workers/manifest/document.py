"""A manifest as the plain data of a YAML, TOML or JSON file, and back. No I/O."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
from attrs import frozen

from coord.aliases import alias_of, from_data, resolved_names, unit_of
from coord.durations import exact_text
from coord.errors import ErrorCode, Misuse
from coord.workers.app.pipeline_data import pipeline_as_data, without_remarks
from coord.workers.gates.gate import Gate, check_gate
from coord.workers.jobs.quota import Quota, parse_size
from coord.workers.limits.rule import Limit
from coord.workers.manifest.store import ManifestStore
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.kind import Definition
from coord.workers.schedules.pauses.gaps import LEFT_OUT, coming_stops
from coord.workers.schedules.settings import (
    MAPPINGS,
    RETRY_FOR,
    checked_settings,
    stated_settings,
    with_retry_for,
    with_settings,
)

SECTIONS = ("schedules", "gates", "limits", "quotas")
ENTRIES_MAX = 10_000
DataPath = tuple[str | int, ...]


class InvalidEntry(Misuse):
    """A fault in a manifest; `path` leads through its data to the entry that `subject` names."""

    def __init__(self, message: str, path: DataPath, subject: str = "") -> None:
        super().__init__(subject + message, ErrorCode.INVALID_OPTION)
        self.path = path
        self.subject = subject


@frozen
class Manifest:
    """What a file declares, by place; `source` is the name that it gives itself, or ""."""

    source: str
    definitions: dict[DataPath, Definition[Any]]


def manifest_from(
    data: object, store: ManifestStore, find_pipeline: Callable[[str], Pipeline]
) -> Manifest:
    """Return the checked definitions in the data of a file.

    Args:
        data: the data.
        store: gives the kinds, and the declarations of job functions.
        find_pipeline: returns a pipeline that the file refers to.

    Raises:
        InvalidEntry: anything in it is invalid.
    """
    with at_entry(()):
        top = resolved_names(_mapping(data), ("source", *SECTIONS))
        if not top.keys() & SECTIONS:  # so that a file that was cut off removes nothing
            raise _invalid(
                "there are no schedules, gates or limits; if that is intended, write schedules: {}"
            )
    with at_entry(("source",)):
        source = from_data(top.get("source", ""), str)
    found: dict[DataPath, Definition[Any]] = {}
    for section in SECTIONS:
        names = set()
        for path, name, entry in _entries(section, top.get(section, {})):
            with at_entry(path, f"{section[:-1]} {name}: "):
                found[path] = _definition(
                    section, name, _mapping(entry, section), store, find_pipeline
                )
                if found[path].name in names:
                    raise _invalid("its name is given twice")
                names.add(found[path].name)
    return Manifest(source, found)


def manifest_as_data(
    definitions: Sequence[Definition[Any]], store: ManifestStore
) -> dict[str, Any]:
    """Undo `manifest_from`; defaults and declared options are left out."""
    data: dict[str, Any] = {section: {} for section in SECTIONS}
    for each in definitions:
        assert each.value is not None
        if each.kind is store.schedules:
            entry = stated_settings(each.value, store.schedules.catalog)
            now_unix_ms = store.schedules.context.timer.now_unix_ms()
            if lacks := coming_stops(each.value.rule, now_unix_ms):
                entry[LEFT_OUT] = lacks
            if "pipeline" in entry:
                entry["pipeline"] = pipeline_as_data(entry["pipeline"], store.schedules.catalog)
        else:
            entry = msgspec.to_builtins(each.value)
            entry.pop("name", None)
        plain = msgspec.to_builtins(entry, builtin_types=(bytes,))
        data[f"{each.kind.name}s"][each.name] = _standard(plain)
    if not data["quotas"]:
        del data["quotas"]  # older versions refuse the section
    return data


@contextmanager
def at_entry(path: DataPath, what: str = "") -> Iterator[None]:
    """Turn a fault inside into an InvalidEntry at this place."""
    try:
        yield
    except (Misuse, msgspec.ValidationError) as error:
        raise InvalidEntry(str(error), path, what) from None


def _definition(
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
            raise _invalid("its `name` field differs from the key of the entry")
        check_gate(gate := from_data(entry, Gate))
        return Definition(store.gates, name, gate)
    settings = checked_settings({each: entry[each] for each in entry if each != RETRY_FOR})
    if isinstance(settings.get("pipeline"), str):
        settings["pipeline"] = find_pipeline(settings["pipeline"])
    schedule = with_settings(name, None, settings, store.schedules.catalog)
    if RETRY_FOR in entry:
        if "attempts_max" in settings:
            raise _invalid(
                f"{RETRY_FOR} and max_attempts are mutually exclusive; give only one of them"
            )
        schedule = with_retry_for(schedule, entry[RETRY_FOR], store.schedules.catalog)
    return store.schedules.definition(schedule, settings)


def _entries(section: str, given: object) -> Iterator[tuple[DataPath, str, object]]:
    """Yield the entries of a section, which has them by name or as a list."""
    if not isinstance(given, dict | list):
        raise InvalidEntry(
            f"{section} needs entries by name; for an empty section, write {{}}", (section,)
        )
    if len(given) > ENTRIES_MAX:
        raise InvalidEntry(f"{len(given)} {section}; the maximum is {ENTRIES_MAX}", (section,))
    if isinstance(given, dict):
        yield from (((section, str(name)), str(name), given[name]) for name in given)
        return
    for number, each in enumerate(given):
        with at_entry((section, number)):
            entry = _mapping(each, section)
            key = next((key for key in entry if str(key).lower() == "name"), None)
            if key is None:
                raise _invalid(f"an entry in a list of {section} needs a name")
        yield (section, number), str(entry.pop(key)), entry


def _mapping(data: object, section: str = "") -> dict[str, Any]:
    found = without_remarks(data, has_description=section == "schedules")
    if not isinstance(found, dict):
        raise _invalid("it is empty" if data is None else f"expected settings, got {data!r:.40}")
    return found


def _standard(plain: object) -> Any:
    """Return data in the standard spellings; the keys of users' own values stay."""
    if isinstance(plain, list | tuple):
        return [_standard(each) for each in plain]
    if not isinstance(plain, dict):
        return plain
    found = {}
    for name, value in plain.items():
        if name not in MAPPINGS:
            value = exact_text(value) if unit_of(name) == "ms" else _standard(value)
        found[alias_of(name) or name] = value
    return found


def _invalid(detail: str) -> Misuse:
    return Misuse(detail, ErrorCode.INVALID_OPTION)
