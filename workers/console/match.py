"""The filters of a job search in the console.

A search sees a job as its page shows it, so hidden values never match. A typed search has one
reading, which does not depend on the job that it is compared with.
"""

import re
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Annotated, Self

import msgspec
from attrs import frozen

from coord.protocol.model import KeyValue
from coord.workers.formatting.job_rows import format_args
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.fields.secret_patterns import HIDDEN, hide_secrets
from coord.workers.jobs.lifecycle.error_kinds import kind_of, last_failure
from coord.workers.jobs.queries.error_details import is_waiting_for_retry, message_of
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
        | (?P<plain>.*?) (?= [\s,;]+ [^\W\d][\w.]* \s*= | (?<=\*) [\s,;] | $) )
    """,
    re.VERBOSE,
)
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
        message: the line of its last error, as in `/api/v1/errors/ID/messages`.
        retrying: it is waiting for its next attempt after a failure.
        until_revision: it has not changed since this revision, such as that of a count; 0 for all.
        argument: for each NAME=VALUE, an argument or a field within one has this name and this
            whole value, ignoring case. A final * in VALUE stands for any text.
        search: a search as typed in the console, with text and NAME=VALUE conditions. A search
            that is exactly the tag of a job means the same as `tag`.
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
    message: str = ""
    retrying: bool = False

    def __post_init__(self) -> None:
        for name in ("name", "worker", "tag", "text", "error", "search"):
            text = getattr(self, name)
            msgspec.structs.force_setattr(self, name, text.strip() or text)

    @property
    def states(self) -> set[State]:
        """The states in which a matching job can be."""
        return set(self.state or State) & ({State.LATER} if self.retrying else set(State))

    @property
    def is_plain(self) -> bool:
        """Whether the search filters only by queue and state, so the store can count its jobs."""
        return self == Match(self.queue, self.state)

    @property
    def is_whole_tag(self) -> bool:
        """Whether it has a tag, and no filter that a job could begin to match as it progresses."""
        return bool(self.tag) and self == Match(self.queue, name=self.name, tag=self.tag)


@frozen
class _Condition:
    """NAME=VALUE, case-folded. With `is_prefix`, the value may continue with any text."""

    name: str
    value: str
    is_prefix: bool = False

    @classmethod
    def parse(cls, name: str, value: str) -> Self:
        """Return the condition for a typed value, in which a final * stands for any text."""
        return cls(name, value.removesuffix("*"), value.endswith("*"))

    @property
    def words(self) -> str:
        """The condition as a clause."""
        return (
            f"the argument {self.name} {'begins with' if self.is_prefix else 'is'} “{self.value}”"
        )

    def find_values(self, args: Mapping[str, object]) -> list[tuple[str, object]]:
        """Return the path and the value of each redacted argument that meets the condition."""
        return [
            (path, value)
            for path, value in _iter_values(args)
            if _casefold(path).endswith(f".{self.name}") and self._accepts(value)
        ]

    def _accepts(self, value: object) -> bool:
        """Compare a plain value. A number also matches with trailing zeros."""
        text = _casefold(_plain_text(value))
        if self.is_prefix:
            return text.partition(HIDDEN)[0].startswith(self.value)
        if HIDDEN in text:
            return False
        if isinstance(value, str):
            return text == self.value
        return _strip_zeros(text) == _strip_zeros(self.value)

    def compile_stored_patterns(self) -> tuple[re.Pattern[str], re.Pattern[str]]:
        """Return two patterns that the case-folded JSON of a job has if its arguments match.

        The first is the name before the value or a list. The second is the value in either place.
        """
        key = re.escape(_REWRITTEN.split(self.name.rpartition(".")[2])[-1])
        word = _strip_zeros(_REWRITTEN.split(self.value)[0])
        value = re.escape(word) + ("" if self.is_prefix else r"\.?0*(?![0-9a-z])")
        return re.compile(rf'{key}":(?:"?{value}|\[)'), re.compile(rf'(?:{key}":|[\[,])"?{value}')


class JobFilter:
    """A parsed `Match`. Lists, counts and bulk actions all use it, so they find the same jobs."""

    def __init__(
        self, match: Match, defaults: Defaults = lambda _: {}, *, is_typed_tag: bool = False
    ) -> None:
        if is_typed_tag:
            match = msgspec.structs.replace(match, tag=match.search, search="")
        self.match = match
        self._is_typed_tag = is_typed_tag
        self._defaults = cache(defaults)
        self._text = _fold(match.text) or match.text
        self._arguments = [
            _Condition.parse(name, value)
            for name, _, value in (_casefold(text).partition("=") for text in match.argument)
        ]
        search = _fold(match.search)
        members = _parse_members(match.search)
        self._conditions, self._phrases = (members, []) if members else _parse_search(search)
        if match.search and not self._conditions and not self._phrases:
            self._phrases = [f'"{match.search}"']  # punctuation alone must not match everything
        # A pasted message may contain NAME=VALUE too. It may be cut off, but `id=4` is not `id=42`.
        self._whole_text = search.removesuffix("…").removesuffix("*") if self._conditions else ""
        end = r"(?!\w)" if self._whole_text == search else ""
        self._pasted = None
        if self._whole_text:
            self._pasted = re.compile(rf"(?<!\w){re.escape(self._whole_text)}{end}")
        self._row_pattern = _compile_row_pattern(search)
        self._row_parts = _split_stored(self._whole_text.replace("=", " "))
        texts = [self._text, *self._phrases]
        self._key_end = None if any(map(_ID_PART.fullmatch, texts)) else -_ITEM_CHARS
        self._required_parts = _split_stored(self._text, match.name, match.tag, match.worker)
        self._phrase_parts = _split_stored(*self._phrases)
        self._pasted_parts = _split_stored(self._whole_text)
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
            and (not match.retrying or is_waiting_for_retry(status))
            and (not match.error or _is_in_error_group(status, match.error))
            and (not match.message or bool(status.job and message_of(status.job) == match.message))
            and (not self.searches_content or bool(self.find_matched_values(status)))
        )

    @property
    def searches_content(self) -> bool:
        """Whether it has `text`, `argument` or `search`."""
        return bool(self.match.text or self.match.argument or self.match.search)

    @property
    def reading(self) -> str:
        """How `search` was understood, as a sentence; "" without one."""
        if self._is_typed_tag:
            tag = self.match.tag
            return (
                f"Matches if the job has the tag “{tag}”. Put it in quotes to search for the text."
            )
        clauses = [condition.words for condition in self._conditions]
        clauses += (f"the job contains the text “{phrase}”" for phrase in self._phrases)
        places = "an error or an argument" if self._phrases else "an error"
        alternative = f", or {places} contains “{self._whole_text}”" if self._whole_text else ""
        if self._row_pattern:
            alternative += ", or the job's row shows these arguments"
        sentence = f"Matches if {' and '.join(clauses)}{alternative}, ignoring case."
        return sentence.replace(_GAP, HIDDEN) if clauses else ""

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
        if self._pasted and all(map(stored.__contains__, self._pasted_parts)):
            return True
        if self._row_pattern and all(map(stored.__contains__, self._row_parts)):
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
            return bool(condition.find_values(redacted(self._defaults(function), full=True)))

        def may_meet(value: str, stored: str) -> bool:
            if find_name(stored) and find_value(stored):
                return True
            start = value.find(_NAME_FIELD) + len(_NAME_FIELD)
            return is_met_by_default(value[start : value.find('"', start)])

        return may_meet

    def find_matched_values(self, status: JobStatus) -> list[str]:
        """Return the parts of a job that match `text`, `argument` and `search`; [] for no match."""
        given_args = redacted(status.args or {}, full=True)
        args = given_args
        if status.args is not None and (self._arguments or self._conditions):
            args = redacted(self._defaults(status.name), full=True) | given_args
        errors = cache(lambda: [*map(hide_secrets, _iter_error_lines(status))])

        def find_in_values(is_wanted: Callable[[str], object]) -> list[str]:
            values = _iter_values(given_args)
            return [_pair(*pair) for pair in values if is_wanted(_fold(_plain_text(pair[1])))]

        def find_in_errors(is_wanted: Callable[[str], object]) -> list[str]:
            if not is_wanted(_fold("\n".join(errors()))):
                return []
            lines = (line.strip() for line in reversed(errors()) if is_wanted(_fold(line)))
            return [f"error {next(lines, 'on several lines')}"]

        def find_text(text: str) -> list[str]:
            def has_text(folded: str) -> bool:
                return text in folded

            # All IDs have many digits in common, so a number matches none.
            place = ("ID", status.id) if _ID_PART.fullmatch(text) else ("queue", status.id.queue)
            names = (place, ("function", status.name), *(("tag", tag) for tag in status.tags))
            return (
                find_in_values(has_text)
                or [f"{label} {name}" for label, name in names if text in _fold(name)]
                or find_in_errors(has_text)
                or _find_in_json(given_args, text)
            )

        def find_all(conditions: list[_Condition], texts: list[str]) -> list[list[str]]:
            values = ([_pair(*pair) for pair in each.find_values(args)] for each in conditions)
            return [*values, *map(find_text, filter(None, texts))]

        required = find_all(self._arguments, [self._text])
        typed = find_all(self._conditions, self._phrases)
        if not all(typed) and self._row_pattern:
            row = format_args(status.args, sys.maxsize)
            typed = [[f"arguments {row}"]] if self._row_pattern.search(_fold(row)) else typed
        if not all(typed) and (pasted := self._pasted):
            in_values = find_in_values(pasted.search) if self._phrases else []
            typed = [in_values or find_in_errors(pasted.search)]
        return [found[0] for found in (*required, *typed)] if all(required) and all(typed) else []


def _find_in_json(args: Mapping[str, object], text: str) -> list[str]:
    """Find a folded text in the arguments as JSON, compact or indented as on a job's page."""
    compact = msgspec.json.encode(args).decode() if args else ""
    is_found = compact and (text in _fold(compact) or text in _fold(msgspec.json.format(compact)))
    return [f"arguments {compact}"] if is_found else []


def _pair(path: str, value: object) -> str:
    return f"{path.removeprefix('.')}={_plain_text(value)}"


def _plain_text(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _casefold(text: str) -> str:
    """Return a text in lower case, and with straight quotes."""
    return text.casefold().translate(_STRAIGHT_QUOTES)


def _fold(text: str) -> str:
    """Return a text as it is compared: case-folded, with single spaces, and without "(hidden)"."""
    return " ".join(_casefold(text).replace(HIDDEN, _GAP).split())


def _compile_row_pattern(search: str) -> re.Pattern[str] | None:
    """Return a pattern for the arguments in a job's row, if conditions cannot express the search.

    That is so if it has a nested value, or was cut off. It matches only whole arguments.
    """
    if not re.search(r"=[\[{]|=.*…$", search):
        return None
    end = "" if search.endswith("…") else r"(?= \w+=|$)"
    return re.compile(rf"(?<!\S){re.escape(search.removesuffix('…'))}{end}")


def _parse_members(search: str) -> list[_Condition]:
    """Return the conditions in lines from a job's page, such as `"customer": 42`; else []."""
    try:
        members = msgspec.json.decode(f"{{{search.removesuffix(',')}}}")
    except msgspec.DecodeError, RecursionError:
        return []
    return [
        _Condition(_casefold(path.removeprefix(".")), _casefold(text))
        for path, value in _iter_values(members)
        if HIDDEN not in (text := _plain_text(value))
    ]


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
        value = found["quoted"] if found["quote"] else found["plain"].rstrip(" ,;")
        conditions.append(_Condition.parse(found["name"], value))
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


def _strip_zeros(text: str) -> str:
    """Return "3.9" for "3.90", and "15" for "15.0". Text that is no decimal number is unchanged."""
    return text.rstrip("0").removesuffix(".") if _DECIMAL.fullmatch(text) else text


def _iter_values(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """Yield each plain value with its path, such as ".order.customer"."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _iter_values(member, f"{path}.{name}")
    elif isinstance(value, list | tuple):
        for element in value:
            yield from _iter_values(element, path)
    else:
        yield path, value


def _iter_error_lines(status: JobStatus) -> Iterator[str]:
    record = status.job or status.ending
    failed_step = status.job.failed_step if status.job else None
    for failure in (*(record.history if record else ()), failed_step, status.ending):
        yield from failure.cause.splitlines() if failure else ()


def _is_in_error_group(status: JobStatus, group_id: str) -> bool:
    job = status.job
    return bool(
        job and last_failure(job).cause and f"{status.id.queue}:{kind_of(job).hash}" == group_id
    )
