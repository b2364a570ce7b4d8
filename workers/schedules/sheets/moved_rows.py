"""Finds the schedule of a row whose identifying cells have changed. Pure functions.

The *key* of a row is the name that its identifying cells give. A schedule never changes its name,
so an import records the key with which it last had a row in the sheet. No two rows get the same
schedule. A row gets, in this order:

1. the schedule with its key;
2. a schedule that has its message, can still run, and has no row with that message. This is a
   *move*. If another row had that schedule from step 1, that row continues with step 2;
3. the schedule that had its key before other identifying columns were chosen;
4. a schedule that is named like its key, with a number if another row has taken that name.
"""

from collections import defaultdict, deque
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from itertools import count, product

import msgspec

from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import SEAL
from coord.workers.json_form import as_json
from coord.workers.schedules.job_settings import readable_args
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.ownership import ImportedRow
from coord.workers.schedules.sheets.times import when_cells


def message_of(schedule: Schedule, catalog: Catalog) -> bytes | None:
    """Return a value that is equal for schedules that send the same; None if that is unknown.

    Only the title tells what a job without arguments is for.
    """
    args, unreadable = readable_args(schedule.job.name, schedule.job.args, catalog)
    args.pop(SEAL, None)
    if schedule.pipeline or {*unreadable} - {SEAL} or not (args or schedule.title):
        return None
    return msgspec.json.encode((schedule.job.name, as_json(args) or schedule.title), order="sorted")


def names_by_key(imported: Mapping[str, ImportedRow], stored: Collection[str]) -> dict[str, str]:
    """Return the schedule of each key of a sheet. An existing one wins over a removed one."""
    ranked = sorted(imported, key=lambda name: (name in stored, imported[name].key == name))
    return {imported[name].key: name for name in ranked}


def find_moves(
    rows: Mapping[str, Schedule],
    found: Mapping[str, str],
    movable: Mapping[str, Sequence[Schedule]],
    catalog: Catalog,
) -> dict[str, str]:
    """Return, by key, the name of the schedule that each moved row has come from.

    Args:
        rows: by key, the schedules that the rows describe, in the order of the file.
        found: by key, the names from step 1.
        movable: by name and earliest first, the schedules that can still run. Each has its current
            version and that of its last import, because a row does not know of later corrections.
        catalog: decodes their arguments.
    """
    messages = {key: message_of(schedule, catalog) for key, schedule in rows.items()}
    holders = {name: key for key, name in found.items()}
    candidates = defaultdict[Hashable, deque[str]](deque)
    for name in sorted(movable, key=holders.__contains__):  # those without a row first
        versions = [(message_of(version, catalog), version) for version in movable[name]]
        own_messages = {None, *(message for message, _ in versions)}
        if name in holders and messages.get(holders[name]) in own_messages:
            continue
        for message, version in versions:
            for time in _times_of(version) if message is not None else ():
                candidates[message, time].append(name)
    moves: dict[str, str] = {}
    taken = set[str]()
    pending = [key for key in rows if key not in found]
    while pending:
        for precision, key in product(range(3), pending):
            names = candidates[messages[key], _times_of(rows[key])[precision]]
            while names and key not in moves:
                if (name := names.popleft()) not in taken:
                    moves[key] = name
                    taken.add(name)
        pending = [holders[moves[key]] for key in pending if moves.get(key) in holders]
    return moves


def _times_of(schedule: Schedule) -> tuple[Hashable, Hashable, Hashable]:
    """Return a schedule's time, day, and "any". A repeated message is paired in this order."""
    cells = when_cells(schedule.rule)
    return tuple(cells.items()), cells.get("date"), "any"


def complete_names(
    keys: Iterable[str],
    found: Mapping[str, str],
    formerly: Mapping[str, str],
    used: Collection[str],
) -> dict[str, str]:
    """Return the name for every key.

    Args:
        keys: those of all rows.
        found: the names from steps 1 and 2.
        formerly: the names from step 3, which several rows may share.
        used: names that a numbered name must avoid.
    """
    names = dict(found)
    taken = {*names.values()}
    for key in keys:
        if key not in names:
            numbered = (name for number in count(2) if (name := f"{key}-{number}") not in used)
            free = (name for name in (formerly.get(key, key), key) if name not in taken)
            names[key] = next(free, None) or next(numbered)
            taken.add(names[key])
    return names
