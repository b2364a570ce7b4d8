"""Derives the state of a build from its stored keys. No I/O.

The invariant: the retry delay, the crash count and the error depend only on the keys that begin
with `result`. So all views and the doctor agree on them, even after restarts.

    result/wanted     the rebuild request; stored fields call its revision `wish`
    result/attempt    the last attempt since a leader has published      value: Attempt
    result/running    under the builder's lease, until its attempt ends  value: its token
    result/unended    the same without a lease, so a crash leaves it     value: empty
    result/published  written together with each version                 value: Stamp
    result/rollback   the last rollback                                  value: Rollback
    result/deleted    the last deletion of a build that a job computes   value: Deletion

An attempt is recorded before it computes. If it is neither running nor ended, it has crashed.
Ending an attempt needs only deletions, which work even when the cluster is full.

`coord doctor` and the metrics find a build through the key `coord.builds/PREFIX`. This key is
written by `rebuild()`, by a view that computes or is behind, and by `take_part` when it replaces a
version. Until the key exists, only the views' `error` tells you that a version is missing.

A computation is stalled once it has run for over a minute, and three times as long as the previous
one. For the first version, the limit is an hour.
"""

from collections.abc import Mapping
from typing import Annotated, Self

import msgspec
from attrs import field, frozen

from coord.durations import span_text
from coord.protocol.model import KeyValue
from coord.recipes.errors import StorageUnavailable
from coord.recipes.parts.decoding import UNREADABLE

LISTED = b"coord.builds/"
"""Followed by a build's prefix, this is an empty key by which the doctor finds the build."""
RESULT = b"result"
WANTED = b"result/wanted"
ATTEMPT = b"result/attempt"
RUNNING = b"result/running"
PUBLISHED = b"result/published"
UNFINISHED = b"result/unended"
ROLLBACK = b"result/rollback"
DELETED = b"result/deleted"
BESIDE_RESULT = (WANTED, ATTEMPT, RUNNING, UNFINISHED, PUBLISHED)  # the status keys
BEHIND = b"behind/"
"""The prefix of a leased key for each view that cannot get a version, with its name and error."""
SERVERS = b"servers/"
"""The prefix of a leased `Server` key for each open view. BEHIND uses the same suffixes."""
LAST_REPORTS = SERVERS + b"last-"
"""The prefix of copies of those keys, which have a long lease; see `server_keys`."""

CRASHES_MAX = 3  # for one rebuild request
PAUSE_S = 1.0  # after a failure; it doubles with each further one
PAUSE_S_MAX = 60.0
SLOW_FACTOR = 3  # times the duration of the last computation
SLOW_MS_MIN = 60_000
SLOW_FIRST_MS = 3_600_000  # if no duration is known
ERROR_CHARS_MAX = 1_000
WITHDRAWN_MAX = 16
_Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]  # it becomes the name of a file


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """One computation.

    Attributes:
        number: 1 for the first attempt at a rebuild request.
        builder: the name of the builder.
        started_unix_ms: when it began, by the builder's clock.
        wish: the revision of the rebuild request that it fulfils; 0 for none.
        after: the revision of the version that it replaces; 0 for none.
        crashes: how many earlier attempts at this request have lost their builder.
        error: the error of the last failed attempt, which may be an earlier one.
        has_ended: the builder recorded that it failed or stopped, so it did not crash.
        needs_storage: the blob store caused that failure.
    """

    number: int
    builder: str
    started_unix_ms: int
    wish: int = 0
    after: int = 0
    crashes: int = 0
    error: str = ""
    has_ended: bool = False
    needs_storage: bool = False

    def ended(self, failure: BaseException | None) -> Attempt:
        """Return this attempt after its end, without a failure if it was only stopped."""
        if failure is None:
            return msgspec.structs.replace(self, has_ended=True)
        error = _error_text(failure)
        is_storage = isinstance(failure, StorageUnavailable)
        return msgspec.structs.replace(self, error=error, has_ended=True, needs_storage=is_storage)


class Stamp(msgspec.Struct, frozen=True, omit_defaults=True):
    """What is published together with a version.

    Attributes:
        unix_ms: when that was; 0 if unknown.
        took_ms: how long the last computation took; 0 if unknown.
        withdrawn: the SHA-256 of the last results that were withdrawn, and not published since.
    """

    unix_ms: int = 0
    took_ms: int = 0
    withdrawn: tuple[_Digest, ...] = ()

    @classmethod
    def of(cls, published: KeyValue | None, revision: int) -> Self:
        """Return the stamp of the version at `revision`. The key may hold an older stamp."""
        stamp = decode_or_none(published, cls) or cls()
        if published and published.mod_revision != revision:
            return cls(0, stamp.took_ms, stamp.withdrawn)
        return stamp


class Rollback(msgspec.Struct, frozen=True):
    """A rollback. It cancels all rebuild requests from before the revision of its key.

    Attributes:
        version: the number of the version that it published.
        to: the number of the earlier version whose content it restored.
        withdrawn: the numbers of the versions that it withdrew.
    """

    version: int
    to: int
    withdrawn: tuple[int, ...]


class Deletion(msgspec.Struct, frozen=True):
    """A deletion. It cancels all versions and requests from before the revision of its key.

    Attributes:
        had_blobs: whether a deleted version was large, so that a repeated call deletes its blob.
        blob_folder: the folder of that blob; "" for an object store.
    """

    had_blobs: bool = False
    blob_folder: str = ""


class Server(msgspec.Struct, frozen=True):
    """What an open view reports about itself.

    Attributes:
        name: the name of the view; by default, its host and process.
        version: the number of the version that it uses; 0 if it has none, or that is unknown.
        problem: why it cannot use the newest version, such as the type of an error; "" for none.
    """

    name: str
    version: int = 0
    problem: str = ""


@frozen
class Status:
    """One build at one revision.

    Attributes:
        version: the number of the newest version; 0 for none.
        revision: the revision at which that version was published.
        stamp: what was published with it.
        wish: the revision of the pending rebuild request; 0 for none.
        attempt: the last attempt at a version that is still missing.
        is_running: whether that attempt is still running.
    """

    version: int = 0
    revision: int = 0
    stamp: Stamp = field(factory=Stamp)
    wish: int = 0
    attempt: Attempt | None = None
    is_running: bool = False

    @classmethod
    def of(cls, prefix: bytes, kvs: Mapping[bytes, KeyValue]) -> Self:
        """Decode a build's keys. Builders of 0.6.0 published without updating the status keys."""
        result, wanted, attempted, running, unfinished, published = (
            kvs.get(prefix + name) for name in (RESULT, *BESIDE_RESULT)
        )
        version, revision = (result.version, result.mod_revision) if result else (0, 0)
        stamp = Stamp.of(published, revision)
        attempt = decode_or_none(attempted, Attempt)
        if attempt and not (attempt.has_ended or running or unfinished):
            error = (
                f"an error that the full cluster could not store: see the log of {attempt.builder}"
            )
            attempt = msgspec.structs.replace(attempt, error=error, has_ended=True)
        # An attempt matters only while its request, or else the version that it replaces, exists.
        if attempt and attempt.wish:
            is_current = wanted is not None and wanted.create_revision <= attempt.wish
        else:
            is_current = attempt is not None and attempt.after == revision
        request_revision = wanted.mod_revision if wanted else 0
        if not is_current:
            return cls(version, revision, stamp, request_revision)
        return cls(version, revision, stamp, request_revision, attempt, running is not None)

    @property
    def has_crashed(self) -> bool:
        """Whether the builder of the last attempt has lost its lease during it."""
        return self.attempt is not None and not (self.is_running or self.attempt.has_ended)

    @property
    def attempts(self) -> int:
        """How often the current rebuild request was attempted."""
        return self.attempt.number if self.attempt and self.attempt.wish == self.wish else 0

    @property
    def crashes(self) -> int:
        """How many of those attempts have lost their builder."""
        return self.attempt.crashes + self.has_crashed if self.attempt and self.attempts else 0

    @property
    def is_given_up(self) -> bool:
        """Whether views have stopped retrying until the next rebuild request."""
        return self.crashes >= CRASHES_MAX

    @property
    def is_due(self) -> bool:
        """Whether views should build."""
        return bool(self.wish or not self.version) and not self.is_given_up

    @property
    def error(self) -> str:
        """The last failed attempt's error, as "KIND: DETAIL"; "" if none has failed."""
        if self.attempt is None:
            return ""
        lost = f"the loss of its builder: {self.attempt.builder}"
        return lost if self.has_crashed else self.attempt.error

    @property
    def needs_storage(self) -> bool:
        """Whether the blob store caused the last failure."""
        return self.attempt is not None and self.attempt.needs_storage

    @property
    def pause_s(self) -> float:
        """How long the next leader waits before it computes."""
        return pause_after(self.attempts - 1) if self.attempts and self.error else 0.0

    def next_attempt(self, builder: str, now_unix_ms: int) -> Attempt:
        """Return the attempt that a leader begins now."""
        return Attempt(
            number=self.attempts + 1,
            builder=builder,
            started_unix_ms=now_unix_ms,
            wish=self.wish,
            after=self.revision,
            crashes=self.crashes,
            error=self.error,
            needs_storage=self.needs_storage,
        )

    def running_ms(self, now_unix_ms: int) -> int:
        """Return for how long the attempt has run; 0 if none runs."""
        if self.attempt is None or not self.is_running:
            return 0
        return max(0, now_unix_ms - self.attempt.started_unix_ms)

    def is_slow(self, now_unix_ms: int) -> bool:
        """Return whether a version is due, and its computation seems to hang."""
        took_ms = self.stamp.took_ms
        limit_ms = max(SLOW_MS_MIN, SLOW_FACTOR * took_ms) if took_ms else SLOW_FIRST_MS
        return self.is_due and self.running_ms(now_unix_ms) > limit_ms

    def trouble(self, now_unix_ms: int) -> str:
        """Return why the newest version may be out of date; "" if all is well."""
        if self.is_given_up:
            return f"was given up after {self.crashes} builders were lost; call rebuild() to retry"
        if self.attempt is not None and self.is_slow(now_unix_ms):
            running = span_text(self.running_ms(now_unix_ms))
            return f"seems to hang: {self.attempt.builder} has been computing for {running}"
        return f"has failed with {self.error}" if self.error else ""


def pause_after(failures: int) -> float:
    """Return the seconds to wait after a failure; `failures` counts the earlier ones."""
    return min(PAUSE_S * 2.0 ** min(failures, 16), PAUSE_S_MAX)


def _error_text(failure: BaseException) -> str:
    try:
        message = str(failure)
    except Exception:  # noqa: BLE001 - the attempt must end all the same
        message = "its text cannot be shown"
    text = f"{type(failure).__name__}: {message}".removesuffix(": ")[:ERROR_CHARS_MAX]
    return text.encode(errors="backslashreplace").decode()


def decode_or_none[T](kv: KeyValue | None, kind: type[T]) -> T | None:
    """Return the value of a key; None if it is missing or unreadable."""
    try:
        return None if kv is None else msgspec.json.decode(kv.value, type=kind)
    except UNREADABLE:
        return None  # the next leader replaces it
