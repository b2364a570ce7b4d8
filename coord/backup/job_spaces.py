"""Finds the job spaces among the keys of a snapshot, so a restore can pause them."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator

import attrs

from coord.protocol.model import KeyValue
from coord.store.snapshots.blocks import KeyRows, UndoRows
from coord.store.snapshots.blockstream import BlockReader
from coord.workers.jobs.job import decode_job, encode_job
from coord.workers.jobs.keys import SPACE_DEFAULT
from coord.workers.jobs.lifecycle import attempts
from coord.workers.worker_registry import read_entry

JOB_KEY = re.compile(
    rb"(?P<queue>(?P<space>.*)queue/[^/]+/)(?:ready|later|parked|done|dead|held/.+)/"
    rb"(?P<item>[0-9a-f]{21})"
)
_SCHEDULE = re.compile(rb".*schedule/spec/[^/]+")
_CELERY_TASK = re.compile(rb"(?P<queue>celery(?:\.[^/]+)?/queue/[^/]+/)ready/.+")
_WORKER_OR_APPLICATION_KEY = re.compile(rb"(?P<space>.*)(?:(?P<entry>worker)|application)/[^/]+")
_CELERY_KEY = re.compile(
    rb"(?P<space>celery(?:\.[^/]+)?/)(?:(?P<entry>worker|mover)|queue|held|got|later|known|beat)/"
)


@attrs.define
class JobSpaces:
    """The spaces that have jobs, or have had workers; also those of Celery."""

    found: set[bytes] = attrs.Factory(set)
    sessions: dict[int, bytes] = attrs.Factory(dict)
    """The space of each live worker, by its lease."""

    def look_at(self, kv: KeyValue) -> None:
        """Record the job space that a key belongs to, if the key reveals one."""
        if celery := _CELERY_KEY.match(kv.key):
            self.found.add(celery["space"])
            if celery["entry"] and kv.lease:
                self.sessions[kv.lease] = celery["space"]
        elif job := JOB_KEY.fullmatch(kv.key):
            self.found.add(job["space"])
        elif registry := _WORKER_OR_APPLICATION_KEY.fullmatch(kv.key):
            if registry["entry"] and kv.lease and read_entry(kv.value):
                self.sessions[kv.lease] = registry["space"]
                self.found.add(registry["space"])
            elif not registry["entry"] and b'"functions":' in kv.value:
                self.found.add(registry["space"])


def spaces_of(snapshot: Iterable[bytes]) -> JobSpaces:
    """Return the job spaces of a plain snapshot, and the default one if it has any key."""
    spaces = JobSpaces()
    for kv in _current_keys(snapshot):
        if kv.key.startswith(SPACE_DEFAULT):
            spaces.found.add(SPACE_DEFAULT)
        spaces.look_at(kv)
    return spaces


def pending_work(snapshot: Iterable[bytes], prefix: bytes) -> tuple[Counter[str], int]:
    """Count the unfinished jobs under a prefix, by the prefix of their queue, and the schedules."""
    jobs = Counter[str]()
    schedules = 0
    for key in (kv.key for kv in _current_keys(snapshot) if kv.key.startswith(prefix)):
        job = JOB_KEY.fullmatch(key) or _CELERY_TASK.fullmatch(key)
        if job and not key.startswith((b"done/", b"dead/"), len(job["queue"])):
            jobs[job["queue"].decode(errors="replace")] += 1
        elif _SCHEDULE.fullmatch(key):
            schedules += 1
    return jobs, schedules


def _current_keys(snapshot: Iterable[bytes]) -> Iterator[KeyValue]:
    reader = BlockReader()
    for block in (*reader.feed(piece) for piece in snapshot):
        if isinstance(block, UndoRows):  # the history follows the current keys
            return
        yield from block.rows if isinstance(block, KeyRows) else ()


def value_with_attempts(key: bytes, kv: KeyValue) -> bytes:
    """Return the value with which to copy `kv` to `key`.

    A new key has no claim count, so a job's lost claims are moved into the job's own record.
    """
    match = JOB_KEY.fullmatch(key) if kv.claims else None
    job = decode_job(kv.value) if match and not key.startswith(match["queue"] + b"done/") else None
    if job is None:
        return kv.value
    return encode_job(attempts.lost(job, kv.claims, trusts_records=False))  # it may start later
