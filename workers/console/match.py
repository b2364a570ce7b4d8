"""A search for jobs, as the console takes it."""

import re
from collections.abc import Callable
from functools import cached_property

import msgspec

from coord.protocol.model import KeyValue
from coord.workers.app.json_form import as_json
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.jobs.queries.lookup import JobStatus
from coord.workers.jobs.states import State


class Match(msgspec.Struct, frozen=True, forbid_unknown_fields=True, dict=True):
    """A search for jobs. A job must match all filters. Empty filters are ignored.

    Attributes:
        queue: its queue is one of these.
        state: its state is one of these.
        name: name of its function.
        worker: the worker that runs or ran it.
        tag: one of its tags.
        text: part of its id, name, tags, arguments or errors, ignoring case.
        since_unix_ms: it was enqueued at this time or later.
        until_unix_ms: it was enqueued at this time or earlier; 0 for no limit.
        error: the id of the group of its error, as in `/api/errors`.
        until_revision: it has not changed since this revision, such as that of a count; 0 for all.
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

    @property
    def is_plain(self) -> bool:
        """Whether it has only queues and states, so that the store can count the jobs."""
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
            and (not self.error or _has_error(found, self.error))
            and (
                not self.text
                or (self._quick(found.kv) and self.text.casefold() in _searched_text(found))
            )
        )

    @cached_property
    def _quick(self) -> Callable[[KeyValue], bool]:
        return _may_contain(self.text)

    @property
    def may_match(self) -> Callable[[KeyValue], bool]:
        """A test of a stored job that saves decoding it; it never fails for one that matches."""
        return _may_contain(self.text or self.tag or self.worker or self.name)


def _has_error(found: JobStatus, group_id: str) -> bool:
    job = found.job
    return bool(job and job.history and f"{found.id.queue}:{kind_of(job).hash}" == group_id)


def _may_contain(text: str) -> Callable[[KeyValue], bool]:
    """Return a test for the longest part of a text that is stored as it is, in a key or a value."""
    part = max(re.split(r'["\\:\x00-\x1f]', text.casefold()), key=len)
    plain = part.encode()

    def test(kv: KeyValue) -> bool:
        value = kv.value
        if plain in value.lower() or plain in kv.key.lower():
            return True
        if value.isascii():
            return False
        return value[:1] != b"{" or part in value.decode(errors="ignore").casefold()  # or msgpack

    return test


def _searched_text(found: JobStatus) -> str:
    known = found.job or found.ending
    causes = [attempt.cause for attempt in known.history] if known else []
    args = msgspec.json.encode(as_json(found.args)).decode() if found.args else ""
    ended = found.ending.cause if found.ending else ""
    return "\n".join((str(found.id), found.name, *found.tags, args, *causes, ended)).casefold()
