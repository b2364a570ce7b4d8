"""The keys and values of the index build in the store.

Its jobs, pipelines and schedules are under the same root; see `coord.workers.jobs.keys`.
"""

import msgspec

ROOT = b"demo/index/"
OFFICE = ROOT + b"builder/"
"""The prefix of the elected build."""
BUILDERS = ROOT + b"builders/"
"""The progress of the elected builder, by its name."""
REQUEST = ROOT + b"request"
PUBLISHED = ROOT + b"published"
MEMBERS = ROOT + b"members/"
RECEIVED = ROOT + b"received/"

QUEUE = "index"
BUILD_QUEUE = "build"
"""The queue of the stages that follow when `QUEUE` is drained."""
SCHEDULE = "nightly-index"


class Root(msgspec.Struct, frozen=True):
    """A folder to index: its path, the pattern for its files, and a prefix for their names."""

    path: str
    pattern: str
    name: str = ""


class Batch(msgspec.Struct, frozen=True):
    """Some files of one root; `number` is the position of the batch in the index of a `build`."""

    build: str
    number: int
    root: Root
    files: list[str]


class Listed(msgspec.Struct, frozen=True):
    """A batch whose file names are in a file of the shared directory."""

    build: str
    number: int
    root: Root
    path: str


class Partial(msgspec.Struct, frozen=True):
    """The result of one parse job: a file in the shared directory, and its digest."""

    number: int
    path: str
    digest: str


class MergeRequest(msgspec.Struct, frozen=True):
    """What the elected builder is to merge."""

    build: str
    partials: list[Partial]


class Published(msgspec.Struct, frozen=True):
    """A finished index; `build` is the id of its pipeline, and later builds have greater ids.

    `revision` is that of its version of the elected build.
    """

    build: str
    path: str
    files: int
    terms: int
    occurrences: int
    digest: str
    revision: int = 0


class Member(msgspec.Struct, frozen=True):
    """A live worker process; its key has the lease of its session."""

    pid: int


class Received(msgspec.Struct, frozen=True):
    """Written by a worker after it has fetched an index and checked its digest."""

    build: str
    path: str
    digest: str
    verified: bool
    done: int
    stale: int
