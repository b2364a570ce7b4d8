"""The filters of a job search in the console.

A search sees a job as its page shows it, so hidden values never match.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Annotated

import msgspec
from attrs import frozen

from coord.protocol.model import KeyValue
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.fields.secret_patterns import HIDDEN, hide_secrets
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.jobs.queries.status import JobStatus, worker_of
from coord.workers.jobs.states import State

SEARCH_CHARS_MAX = 2_000
_ITEM_CHARS = 21  # the part of a job's ID after its queue
_ID_PART = re.compile(f".*:[0-9a-f]*|[0-9a-f]{{{_ITEM_CHARS}}}")
_DECIMAL = re.compile(r"-?[0-9]+\.[0-9]+")
_GAP = "\0"  # replaces "(hidden)", so that no part of this word matches
_CONDITION = re.compile(
    r"""
      "[^"]*"                                    # other quoted text is no condition
    | (?<![^\s,;]) (?P<name>[^\W\d][\w.]*) \s*==?\s*
      (?: (?P<quote>["']) (?P<quoted>.*?) (?P=quote) (?![^\s,;])
        | (?P<plain>.*?) (?= [\s,;]+ [^\W\d][\w.]* \s*= | $) )
    """,
    re.VERBOSE,
)
_SEPARATOR = re.compile(r"[\s,;]+")
# Phones and word processors replace straight quotes, and differently in each language.
_STRAIGHT_QUOTES = str.maketrans("\u201c\u201d\u201e\u2018\u2019\u201a", '"' * 3 + "'" * 3)
# These may differ between a page and the store.
_REWRITTEN = re.compile(r"""[\s"'\\:,{}\x00-\x1f]+""")
_NAME_FIELD = '"name":"'  # the first such field of a stored job or outcome names its function
Argument = Annotated[str, msgspec.Meta(pattern="^[^=]+=", examples=["customer=42"])]
Defaults = Callable[[str], Mapping[str, object]]
"""Returns the default arguments of a function."""


class Match(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A search for jobs. A job must match all filters. Empty filters are ignored.

    Spaces around a filter are dropped. A filter that has only spaces is not an empty one.

    Attributes:
        queue: its queue is one of these.
        state: its state is one of these.
        name: name of its function.
        worker: the worker that runs or ran it.
        tag: one of its tags.
        text: part of its queue, name, tags, arguments or errors, ignoring case; or its id.
        since_unix_ms: it was enqueued at this time or later.
        until_unix_ms: it was enqueued at this time or earlier; 0 for no limit.
        error: the id of the group of its error, as in `/api/v1/errors`.
        until_revision: it has not changed since this revision, such as that of a count; 0 for all.
        argument: for each NAME=VALUE, an argument or a field within one has this name and this
            whole value, ignoring case. A final * in VALUE stands for any text.
        search: a search as typed in the console, with text and NAME=VALUE conditions.
    """

    queue: tuple[str, ...] = ()
    state: tuple[State, ...] = ()
    name: str = ""
    worker: str = ""
    tag: str = ""
    text: str = ""
    since_unix_ms: int = 0
    until_unix_ms: int = 0
    error: str = ""
    until_revision: int = 0
    argument: tuple[Argument, ...] = ()
    search: Annotated[str, msgspec.Meta(max_length=SEARCH_CHARS_MAX)] = ""

    def __post_init__(self) -> None:
        for name in ("name", "worker", "tag", "text", "error", "search"):
            text = getattr(self, name)
            msgspec.structs.force_setattr(self, name, text.strip() or text)

    @property
    def is_plain(self) -> bool:
        """Whether the search filters only by queue and state, so the store can count its jobs."""
        return self == Match(self.queue, self.state)


@frozen
class _Condition:
    """NAME=VALUE, case-folded.

    In `city=New York full`, the value may end after any word, and the rest is then text to find.
    `readings` has each such pair of a value and a text, the shortest value first.
    """

    name: str
    readings: tuple[tuple[str, str], ...]

    def find_texts(self, args: Mapping[str, object]) -> list[str]:
        """Return the text of each reading whose value is among the redacted arguments."""
        values = [value for path, value in _iter_values(args) if path.endswith(f".{self.name}")]
        return [
            text
            for wanted, text in self.readings
            if any(_is_wanted(value, wanted) for value in values)
        ]

    def compile_stored_patterns(self) -> tuple[re.Pattern[str], re.Pattern[str]]:
        """Return two patterns that the case-folded JSON of a job has if its arguments match.

        The first is the name before the value or a list. The second is the value in either place.
        """
        key = re.escape(_REWRITTEN.split(self.name.rpartition(".")[2])[-1])
        word, star, _ = _REWRITTEN.split(self.readings[0][0])[0].partition("*")
        value = re.escape(_strip_zeros(word)) + ("" if star else r"\.?0*(?![0-9a-z])")
        return re.compile(rf'{key}":(?:"?{value}|\[)'), re.compile(rf'(?:{key}":|[\[,])"?{value}')


class JobFilter:
    """A parsed `Match`. Lists, counts and bulk actions all use it, so they find the same jobs."""

    def __init__(self, match: Match, defaults: Defaults = lambda _: {}) -> None:
        self.match = match
        self._defaults = cache(defaults)
        self._text = _fold(match.text) or match.text
        self._arguments = [
            _Condition(name, ((value, ""),))
            for name, _, value in (_casefold(text).partition("=") for text in match.argument)
        ]
        search = _fold(match.search)
        self._conditions, self._phrases = _parse_search(search)
        if match.search and not self._conditions and not self._phrases:
            self._phrases = [f'"{match.search}"']  # punctuation alone must not match everything
        # A pasted error may contain NAME=VALUE too. It may be cut off, but `id=4` is not `id=42`.
        error = search.removesuffix("…").removesuffix("*") if self._conditions else ""
        end = r"(?!\w)" if error == search else ""
        self._pasted_error = re.compile(rf"(?<!\w){re.escape(error)}{end}") if error else None
        texts = [self._text, *self._phrases]
        self._key_end = None if any(map(_ID_PART.fullmatch, texts)) else -_ITEM_CHARS
        self._required_parts = _split_stored(self._text, match.name, match.tag, match.worker)
        self._phrase_parts = _split_stored(*self._phrases)
        self._error_parts = _split_stored(error)
        self._may_have_arguments = [self._make_prefilter(each) for each in self._arguments]
        self._may_meet_conditions = [self._make_prefilter(each) for each in self._conditions]

    def __call__(self, status: JobStatus) -> bool:
        """Whether a job matches; its queue and state are not checked."""
        match = self.match
        return (
            (not match.name or status.name == match.name)
            and (not match.worker or worker_of(status) == match.worker)
            and (not match.tag or match.tag in status.tags)
            and match.since_unix_ms <= status.created_unix_ms
            and (not match.until_unix_ms or status.created_unix_ms <= match.until_unix_ms)
            and (not match.until_revision or status.kv.mod_revision <= match.until_revision)
            and (not match.error or _is_in_error_group(status, match.error))
            and (not (match.text or match.argument or match.search) or self._has_content(status))
        )

    def may_match(self, kv: KeyValue) -> bool:
        """A cheap test on an undecoded job. It has false positives, but no false negatives."""
        if not kv.value.startswith(b"{"):  # msgpack
            return True
        value = kv.value.decode(errors="replace")
        stored = (value + kv.key[: self._key_end].decode(errors="replace")).casefold()
        for part in self._required_parts:
            if part not in stored:
                return False
        for may_have in self._may_have_arguments:
            if not may_have(value, stored):
                return False
        if self._pasted_error and all(map(stored.__contains__, self._error_parts)):
            return True
        for may_meet in self._may_meet_conditions:
            if not may_meet(value, stored):
                return False
        return all(map(stored.__contains__, self._phrase_parts))

    def _make_prefilter(self, condition: _Condition) -> Callable[[str, str], bool]:
        """Return a cheap test of a condition, given a job's JSON and its case-folded form."""
        find_name, find_value = (each.search for each in condition.compile_stored_patterns())

        @cache
        def is_met_by_default(function: str) -> bool:
            return bool(condition.find_texts(redacted(self._defaults(function), full=True)))

        def may_meet(value: str, stored: str) -> bool:
            if find_name(stored) and find_value(stored):
                return True
            start = value.find(_NAME_FIELD) + len(_NAME_FIELD)
            return is_met_by_default(value[start : value.find('"', start)])

        return may_meet

    def _has_content(self, status: JobStatus) -> bool:
        """Whether a job matches `text`, `argument` and `search`."""
        given_args = redacted(status.args or {}, full=True)
        args = given_args
        if status.args is not None and (self._arguments or self._conditions):
            args = redacted(self._defaults(status.name), full=True) | given_args
        errors = cache(lambda: _fold("\n".join(map(hide_secrets, _iter_error_lines(status)))))

        def contains(text: str) -> bool:
            if not text:
                return True
            # All IDs have many digits in common, so a number matches none.
            place = str(status.id) if _ID_PART.fullmatch(text) else status.id.queue
            shown_args = msgspec.json.encode(given_args).decode() if given_args else ""
            fields = (place, status.name, *status.tags, shown_args)
            return any(text in _fold(field) for field in fields) or text in errors()

        if not contains(self._text) or not all(each.find_texts(args) for each in self._arguments):
            return False
        if all(any(map(contains, each.find_texts(args))) for each in self._conditions) and all(
            map(contains, self._phrases)
        ):
            return True
        return bool(self._pasted_error and self._pasted_error.search(errors()))


def _casefold(text: str) -> str:
    """Return a text in lower case, and with straight quotes."""
    return text.casefold().translate(_STRAIGHT_QUOTES)


def _fold(text: str) -> str:
    """Return a text as it is compared: case-folded, with single spaces, and without "(hidden)"."""
    return " ".join(_casefold(text).replace(HIDDEN, _GAP).split())


def _parse_search(search: str) -> tuple[list[_Condition], list[str]]:
    """Split a folded search into its conditions and the phrases between them."""
    conditions = []
    phrases = []
    position = 0
    for found in _CONDITION.finditer(search):
        if not found["name"]:
            continue
        phrases.append(_unquote(search[position : found.start()]))
        position = found.end()
        if found["quote"]:
            readings = [(found["quoted"], "")]
        else:
            plain = found["plain"].rstrip(" ,;")
            readings = [
                (plain[: gap.start()], _unquote(plain[gap.end() :]))
                for gap in _SEPARATOR.finditer(plain)
            ]
            readings.append((plain, ""))
        conditions.append(_Condition(found["name"], tuple(readings)))
    phrases.append(_unquote(search[position:].removesuffix("…")))
    return conditions, list(filter(None, phrases))


def _unquote(text: str) -> str:
    """Remove the separators around a phrase, and the quotes if they enclose all of it."""
    text = text.strip(" ,;")
    quoted = re.fullmatch(r""""([^"]+)"|'([^']+)'""", text)
    return quoted[1] or quoted[2] if quoted else text


def _split_stored(*texts: str) -> list[str]:
    """Return the parts of texts that a matching job stores literally, the longest first."""
    parts = {part for text in texts for part in _REWRITTEN.split(_casefold(text)) if part}
    return sorted(parts, key=len, reverse=True)


def _is_wanted(value: object, wanted: str) -> bool:
    """Compare a plain value with case-folded text. A number also matches with trailing zeros."""
    text = _casefold(value if isinstance(value, str) else msgspec.json.encode(value).decode())
    if wanted.endswith("*"):
        return text.partition(HIDDEN)[0].startswith(wanted[:-1])
    if HIDDEN in text:
        return False
    return text == wanted if isinstance(value, str) else _strip_zeros(text) == _strip_zeros(wanted)


def _strip_zeros(text: str) -> str:
    """Return "3.9" for "3.90", and "15" for "15.0". Text that is no decimal number is unchanged."""
    return text.rstrip("0").removesuffix(".") if _DECIMAL.fullmatch(text) else text


def _iter_values(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """Yield each plain value with its case-folded path, such as ".order.customer"."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _iter_values(member, f"{path}.{name}")
    elif isinstance(value, list | tuple):
        for element in value:
            yield from _iter_values(element, path)
    else:
        yield _casefold(path), value


def _iter_error_lines(status: JobStatus) -> Iterator[str]:
    record = status.job or status.ending
    for failure in (*(record.history if record else ()), status.ending):
        yield from failure.cause.splitlines() if failure else ()


def _is_in_error_group(status: JobStatus, group_id: str) -> bool:
    job = status.job
    return bool(job and job.history and f"{status.id.queue}:{kind_of(job).hash}" == group_id)
