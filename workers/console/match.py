"""The filters of a job search in the console."""

import re
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Annotated

import msgspec

from coord.protocol.model import KeyValue
from coord.workers.formatting.redaction import redacted
from coord.workers.functions.json_form import as_json
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

_ITEM_CHARS = 21  # the part of a job's ID after its queue
_ID_PART = re.compile(f".*:[0-9a-f]*|[0-9a-f]{{{_ITEM_CHARS}}}")
_DECIMAL = re.compile(r"-?[0-9]+\.[0-9]+")
Argument = Annotated[str, msgspec.Meta(pattern="^[^=]+=", examples=["customer=42"])]


class Match(msgspec.Struct, frozen=True, forbid_unknown_fields=True, dict=True):
    """A search for jobs. A job must match all filters. Empty filters are ignored.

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

    @property
    def is_plain(self) -> bool:
        """Whether the search filters only by queue and state, so the store can count its jobs."""
        return self == Match(self.queue, self.state)

    def __call__(self, found: JobStatus) -> bool:
        """Whether a job matches; its queue and state are not checked."""
        worker = found.worker or (found.ending.worker if found.ending else "")
        return (
            (not self.name or found.name == self.name)
            and (not self.worker or worker == self.worker)
            and (not self.tag or self.tag in found.tags)
            and self.since_unix_ms <= found.created_unix_ms
            and (not self.until_unix_ms or found.created_unix_ms <= self.until_unix_ms)
            and (not self.until_revision or found.kv.mod_revision <= self.until_revision)
            and (not self.error or _is_in_error_group(found, self.error))
            and (not (self.text or self.argument) or self.may_match(found.kv))
            and (not self.text or self.text.casefold() in _build_searchable_text(found, self.text))
            and all(_has_argument(found, condition) for condition in self.argument)
        )

    @cached_property
    def may_match(self) -> Callable[[KeyValue], bool]:
        """A cheap test on an undecoded job. It has false positives, but no false negatives."""
        values = (
            _strip_zeros(condition.partition("=")[2].removesuffix("*"))
            for condition in self.argument
        )
        return _make_prefilter(
            self.text or max(values, key=len, default="") or self.tag or self.worker or self.name
        )


def _has_argument(status: JobStatus, condition: str) -> bool:
    """Tell whether a job meets a condition NAME=VALUE. Hidden values never match."""
    name, _, wanted = condition.casefold().partition("=")
    return any(
        _is_wanted(value, wanted)
        for path, value in _iter_values(redacted(as_json(status.args or {}), full=True))
        if path.endswith(f".{name}")
    )


def _is_wanted(value: object, wanted: str) -> bool:
    """Compare a plain value with case-folded text. A number also matches with trailing zeros."""
    text = (value if isinstance(value, str) else msgspec.json.encode(value).decode()).casefold()
    if wanted.endswith("*"):
        return text.startswith(wanted[:-1])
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
        yield path.casefold(), value


def _is_in_error_group(status: JobStatus, group_id: str) -> bool:
    job = status.job
    return bool(job and job.history and f"{status.id.queue}:{kind_of(job).hash}" == group_id)


def _make_prefilter(text: str) -> Callable[[KeyValue], bool]:
    """Return a cheap test of whether an undecoded job may contain `text`.

    The test looks for the longest part of the text that is stored without escaping.
    """
    part = max(re.split(r'["\\:\x00-\x1f]', text.casefold()), key=len)
    part_bytes = part.encode()
    key_end = None if _ID_PART.fullmatch(text.casefold()) else -_ITEM_CHARS

    def may_contain(kv: KeyValue) -> bool:
        value = kv.value
        if part_bytes in value.lower() or part_bytes in kv.key[:key_end].lower():
            return True
        if value.isascii():
            return False
        # A value that is not JSON is msgpack, and may always match.
        return value[:1] != b"{" or part in value.decode(errors="ignore").casefold()

    return may_contain


def _build_searchable_text(status: JobStatus, wanted: str) -> str:
    """Return the text to search. All IDs have many digits in common, so a number matches none."""
    job_id = str(status.id) if _ID_PART.fullmatch(wanted.casefold()) else status.id.queue
    record = status.job or status.ending
    causes = [attempt.cause for attempt in record.history] if record else []
    args = msgspec.json.encode(as_json(status.args)).decode() if status.args else ""
    final_cause = status.ending.cause if status.ending else ""
    return "\n".join((job_id, status.name, *status.tags, args, *causes, final_cause)).casefold()
