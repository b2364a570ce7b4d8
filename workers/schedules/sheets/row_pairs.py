"""Pairs the rows of a sheet without names with the sheet's pushes. Pure functions.

The *key* of a row is the name that its identifying cells give. A schedule never changes its name,
so an import records the key with which it last had a row. Several rows may have one key.

A row certainly belongs to a push if it is unchanged, or if it alone has the key of that push. Every
other pair is a proposal, which the preview shows. It needs the same function and audience, and
the same time or message in any recent version of the push, because the file may be an old copy. If
a row fits several pushes, or a push fits several rows, nothing is proposed.

A row that only has a similar message is ambiguous too, if that push has not reached everybody. If
the file replaces all rows of its sheet, only half-sent pushes count, because next week's messages
resemble this week's.

A key such as a title is as good as a name. A key that contains the time or the message is not,
because rows can swap these. The message then counts for more than the key.
"""

import re
from collections import defaultdict, deque
from collections.abc import (
    Callable,
    Collection,
    Container,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from difflib import get_close_matches
from itertools import islice
from typing import Self

import msgspec

from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import SEAL
from coord.workers.json_form import as_json
from coord.workers.schedules.job_settings import readable_args
from coord.workers.schedules.message import MESSAGE_NAMES, text_of
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.pending_pushes import PAIRABLE, PushState
from coord.workers.schedules.sheets.times import when_cells

CANDIDATES_MAX = 20  # offered for one row
_COMPARISONS_MAX = 20_000  # of similar messages, which takes about a second
_CORRECTED = 0.85  # the similarity of a message to itself with another price, or without a typo
_CONTENT = re.compile(r"(\w+_)?(title|subject|(deep)?link|url|image)", re.IGNORECASE)


class Traits(msgspec.Struct, frozen=True):
    """What a row, or one version of a push, is recognized by.

    Attributes:
        audience: the function, and the arguments that are not part of the message.
        day, time: in local time. The day is empty for a rule without a date.
        message: its text; "" if that is unknown. Without arguments, it is the title.
        content: the title and all readable arguments.
    """

    audience: bytes
    day: str
    time: str
    message: str
    content: bytes

    @classmethod
    def of(cls, schedule: Schedule, catalog: Catalog, *, has_zones: bool) -> Self:
        """Describe a schedule. `has_zones` means that rows may be for different time zones."""
        args, _ = readable_args(schedule.job.name, schedule.job.args, catalog)
        args.pop(SEAL, None)
        texts = (args[name] for name in MESSAGE_NAMES if isinstance(args.get(name), str))
        message = str(next(texts, text_of(schedule)))
        others = {
            name: value
            for name, value in args.items()
            if value != message and not _CONTENT.fullmatch(name)
        }
        cells = when_cells(schedule.rule)
        return cls(
            audience=_encode(schedule.job.name, others, schedule.rule.zone if has_zones else ""),
            day=cells.get("date", ""),
            time=" ".join(cells.values()),
            message=message or schedule.title,
            content=_encode(schedule.title, args),
        )


class Row(msgspec.Struct, frozen=True):
    """A row of the file. `traits` is None if its cells alone do not describe a schedule."""

    key: str
    traits: Traits | None
    is_past: bool = False


class Push(msgspec.Struct, frozen=True):
    """A schedule of the sheet, with the traits of its current and its imported versions.

    `timed_keys` are the keys that its rows have had, if they contain the time. They also cover the
    times that a conflict has kept from being stored.
    """

    key: str
    versions: Sequence[Traits]
    state: PushState
    timed_keys: Collection[str]


class Pairing(msgspec.Struct):
    """The result of `pair_rows`, by row number. Rows that it does not mention are new.

    Attributes:
        names: the push of each row that has one.
        candidates: the pushes that a row may be, unless its push is certain. If such a row has
            neither a name nor a choice, it is ambiguous.
    """

    names: dict[int, str]
    candidates: dict[int, list[str]]


def find_similar(message: str, others: Iterable[str]) -> list[str]:
    """Return those of some messages that may be a corrected version of `message`."""
    return get_close_matches(message, others, CANDIDATES_MAX) if message else []


def pair_unchanged(rows: Mapping[int, Row], imported: Mapping[str, Row]) -> dict[int, str]:
    """Return the push of each row that says what it said in the last import."""
    names = defaultdict[Hashable, deque[str]](deque)
    for name, row in imported.items():
        names[row.key, row.traits].append(name)
    return {
        number: equal.popleft()
        for number, row in rows.items()
        if (equal := names[row.key, row.traits])
    }


def pair_rows(
    rows: Mapping[int, Row],
    pushes: Mapping[str, Push],
    by_key: Mapping[int, str],
    chosen: Mapping[int, str],
    *,
    has_other_pairs: bool,
) -> Pairing:
    """Pair the changed rows with the pushes that have no row yet.

    Args:
        rows: by row number.
        pushes: by name.
        by_key: the push of each row that alone has its key.
        chosen: what the importer has decided; "" makes a row a new push.
        has_other_pairs: whether further rows of the file belong to pushes of the sheet.
    """
    pairer = _Pairer(rows, pushes, chosen)
    pairer.pair_by(_time_and_message)
    by_message = pairer.pair_by(_day_and_message) | pairer.pair_by(_message)
    by_place = pairer.pair_all(by_key) | pairer.pair_by(_time)
    names = pairer.names
    is_related = has_other_pairs or names or any(map(pairer.find_candidates, rows))
    replaces_all = len(rows) > 1 and not is_related

    # A pair does not hold if the times suggest another partner that is left over.
    paired = {*names.values()}
    left_rows = rows.keys() - names.keys() - chosen.keys()
    contested = {name for number in left_rows for name in pairer.find_by_time(number)}
    for number, name in (by_message | by_place).items():
        is_contested = name in contested and number in by_message
        if is_contested or not paired.issuperset(pairer.find_by_time(number)):
            del names[number]

    # Nor does it hold if the text is a different one, and the messages suggest another partner.
    rewritten = {
        number: name
        for number, name in by_place.items()
        if number in names and name in pushes and not _is_corrected(rows[number], pushes[name])
    }
    settled = {number: name for number, name in names.items() if number not in rewritten}
    taken = {*settled.values()}
    states = ("half-sent",) if replaces_all else ("half-sent", "upcoming", "unsent")
    similar = _find_similar_pushes(
        {number: row for number, row in rows.items() if number not in settled},
        {
            name: push
            for state in states
            for name, push in pushes.items()
            if push.state == state and name not in taken
        },
    )
    closest = {number: found[0] for number, found in similar.items() if found}
    wanted = {name for number, name in closest.items() if name != names.get(number)}
    for number, name in rewritten.items():
        if closest.get(number, name) != name or name in wanted:
            del names[number]

    paired = {*names.values()}
    candidates = {}
    for number in rows:
        found = [names[number]] if number in names else []
        if found == [by_key.get(number)] and number not in chosen:
            continue
        found += pairer.find_candidates(number, () if number in chosen else paired)
        found += similar.get(number, ())
        if number in by_key and by_key[number] not in paired:
            found.append(by_key[number])
        if found or number in chosen:
            candidates[number] = [*dict.fromkeys(found)][:CANDIDATES_MAX]
    return Pairing(names, candidates)


def _is_corrected(row: Row, push: Push) -> bool:
    messages = {version.message for version in push.versions}
    return bool(row.traits and get_close_matches(row.traits.message, messages, 1, _CORRECTED))


def _find_similar_pushes(
    rows: Mapping[int, Row], pushes: Mapping[str, Push]
) -> dict[int, list[str]]:
    """Return the pushes whose message resembles that of each row; with many, only the first."""
    names = defaultdict[bytes, dict[str, list[str]]](dict)  # by audience and message
    for name in islice(pushes, 1 + _COMPARISONS_MAX // max(len(rows), 1)):
        for version in pushes[name].versions:
            names[version.audience].setdefault(version.message, []).append(name)
    similar = {}
    for number, row in rows.items():
        if row.traits and (by_message := names[row.traits.audience]):
            messages = find_similar(row.traits.message, by_message)
            similar[number] = [name for message in messages for name in by_message[message]]
    return similar


type _Signature = Callable[[str, Traits], Hashable]
"""Returns what a row and a push must share, from a key and traits; None if it does not apply."""


def _time_and_message(_key: str, traits: Traits) -> Hashable:
    return (traits.audience, traits.time, traits.message) if traits.message else None


def _day_and_message(_key: str, traits: Traits) -> Hashable:
    return (traits.audience, traits.day, traits.message) if traits.message else None


def _message(_key: str, traits: Traits) -> Hashable:
    return (traits.audience, traits.message) if traits.message else None


def _time(_key: str, traits: Traits) -> Hashable:
    return traits.audience, traits.time


def _key_and_time(key: str, traits: Traits) -> Hashable:
    return key, traits.time


class _Pairer:
    """Applies one signature after the other to the rows and pushes that are still free."""

    def __init__(
        self, rows: Mapping[int, Row], pushes: Mapping[str, Push], chosen: Mapping[int, str]
    ) -> None:
        self.names = {number: name for number, name in chosen.items() if name}
        self._rows = rows
        self._pushes = pushes
        self._free_rows = rows.keys() - chosen.keys()
        self._taken = {*chosen.values()}
        pending = {name: push for name, push in pushes.items() if push.state in PAIRABLE}
        self._indexes: dict[_Signature, dict[Hashable, list[str]]] = {
            signature: self._build_index(signature, searched)
            for signature, searched in (
                (_time_and_message, pushes),
                (_day_and_message, pending),
                (_message, pending),
                (_time, pending),
                (_key_and_time, pushes),
            )
        }
        self._all_times = self._build_index(_time, pushes)
        self._by_timed_key = defaultdict[tuple[bytes, str], list[str]](list)
        for name, push in pushes.items():
            for key in push.timed_keys:
                self._by_timed_key[push.versions[0].audience, key].append(name)

    def pair_all(self, pairs: Mapping[int, str]) -> dict[int, str]:
        """Make and return those of some pairs whose row and push are free."""
        made = {
            number: name
            for number, name in pairs.items()
            if number in self._free_rows and name not in self._taken
        }
        self.names |= made
        self._free_rows -= made.keys()
        self._taken.update(made.values())
        return made

    def pair_by(self, signature: _Signature) -> dict[int, str]:
        """Make and return the unique pairs. Rows and pushes with several partners get none."""
        index = self._indexes[signature]
        numbers_by_value = defaultdict[Hashable, list[int]](list)
        for number in self._free_rows:
            row = self._rows[number]
            if row.traits and (value := signature(row.key, row.traits)) in index:
                numbers_by_value[value].append(number)
        groups = [
            (numbers, names)
            for value, numbers in numbers_by_value.items()
            if (names := [name for name in index[value] if name not in self._taken])
        ]
        row_counts = defaultdict[str, int](int)
        for numbers, names in groups:
            for name in names:
                row_counts[name] += len(numbers)
        unique = (group for group in groups if len(group[1]) == 1)
        made = self.pair_all({rows[0]: name for rows, (name,) in unique if row_counts[name] == 1})
        for numbers, names in groups:
            self._free_rows.difference_update(numbers)
            self._taken.update(names)
        return made

    def find_by_time(self, number: int) -> list[str]:
        """Return the first pushes that have, or have had, the time and the audience of a row."""
        row = self._rows[number]
        if row.traits is None:
            return []
        value = _time(row.key, row.traits)
        if row.is_past:
            return self._indexes[_time].get(value, [])[:CANDIDATES_MAX]
        # An old copy can still have a future time for a push that was moved, and has been sent.
        by_key = self._by_timed_key[row.traits.audience, row.key]
        return self._all_times.get(value, [])[:CANDIDATES_MAX] + by_key[:CANDIDATES_MAX]

    def find_candidates(self, number: int, excluded: Container[str] = ()) -> list[str]:
        """Return the first pushes that a row may be, the most likely first."""
        names = (name for name in self._iter_related(number) if name not in excluded)
        return [*dict.fromkeys(islice(names, CANDIDATES_MAX))]

    def _iter_related(self, number: int) -> Iterator[str]:
        row = self._rows[number]
        if (traits := row.traits) is None:
            yield from (name for name, push in self._pushes.items() if push.key == row.key)
            return
        for signature, index in self._indexes.items():
            yield from index.get(signature(row.key, traits), ())
        yield from self.find_by_time(number)

    @staticmethod
    def _build_index(
        signature: _Signature, pushes: Mapping[str, Push]
    ) -> dict[Hashable, list[str]]:
        index: dict[Hashable, list[str]] = {}
        for name, push in pushes.items():
            for value in {signature(push.key, version) for version in push.versions} - {None}:
                index.setdefault(value, []).append(name)
        return index


def _encode(*parts: object) -> bytes:
    return msgspec.json.encode(as_json(parts), order="sorted")
