"""Records which Celery applications run a beat in a space, so that each keeps its own schedules.

An application is identified by its name, its default queue, and a task that it has in common with
its last release. The key beat/applications lists them as JSON. The first one has the keys and the
queue that all shared in 0.10.0, and the others have a label in theirs.

A new application continues the schedules of another one in two cases:

- 0.10.0 stored them, without an application, and the new one has at least one of their entries.
- It has exactly the same entries, and the other one has no running beat: it was renamed.
"""

import hashlib
import logging
import re
from collections.abc import Sequence, Set
from itertools import count

import msgspec
from attrs import frozen
from celery import beat

from coord.celery.keys import Keys
from coord.celery.prefix_reads import read_prefix
from coord.client import ops
from coord.client.client import Client
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.keys import Places
from coord.workers.worker_registry import read_live_workers

NOT_IN_NAMES = re.compile(r"[^A-Za-z0-9_.@\-]+")
LABEL_CHARS = 20
type Call = tuple[str, str | None]
"""The name of an entry, and its task if that is stored."""

log = logging.getLogger(beat.__name__)


class Application(msgspec.Struct, frozen=True):
    """An application that has run a beat.

    Attributes:
        name, default_queue: its `app.main` and `task_default_queue`.
        connection: the beat that has recorded it; see `Keys.worker`.
        label: distinguishes its keys and its queue; "" for the first application.
        tasks: the tasks that its last beat has registered or scheduled; empty if not recorded.
    """

    name: str
    default_queue: str
    connection: str = ""
    label: str = ""
    tasks: tuple[str, ...] = ()

    def is_release_of(self, earlier: Application) -> bool:
        """Tell whether both are one application, and not two services with the same name."""
        if (self.name, self.default_queue) != (earlier.name, earlier.default_queue):
            return False
        return not (self.tasks and earlier.tasks and set(self.tasks).isdisjoint(earlier.tasks))


@frozen
class BeatKeys:
    """The keys of the application with this label, in the space with this prefix."""

    space: bytes
    label: str = ""

    @property
    def applications(self) -> bytes:
        """The list of all applications of the space."""
        return self.space + b"beat/applications"

    @property
    def entries(self) -> bytes:
        """Prefix of the entries, as they were last translated."""
        return self._own + b"entry/"

    @property
    def last_runs(self) -> bytes:
        """Prefix of the last runs of entries that Celery times."""
        return self._own + b"last/"

    @property
    def declared(self) -> bytes:
        """Prefix of the leased keys that list the entries of each running beat, as JSON."""
        return self._own + b"declared/"

    def name_owner(self, schedule: str) -> bytes:
        """The label of the application that has taken the name of a schedule."""
        return self.space + b"beat/name/" + schedule.encode()

    @property
    def names_prefix(self) -> str:
        """The start of the names of schedules and queues, such as "celery."."""
        return NOT_IN_NAMES.sub("-", self.space.decode().rstrip("/")) + "."

    @property
    def queue(self) -> str:
        """The queue of coord jobs in which due tasks wait for a beat to send them."""
        return f"{self.names_prefix}beat{'@' if self.label else ''}{self.label}"

    @property
    def _own(self) -> bytes:
        return self.space + (f"beat/of/{self.label}/" if self.label else "beat/").encode()


def valid_name(name: str, chars_max: int) -> str:
    """Return a text as a part of a schedule's name. Different texts give different results."""
    valid = NOT_IN_NAMES.sub("-", name)
    if valid == name and len(name) <= chars_max:
        return name
    return f"{valid[:chars_max]}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def call_of(schedule: bytes) -> Call | None:
    """Return the call of a schedule in JSON; None for one that Celery adds to every application."""
    args = msgspec.json.decode(schedule)["job"]["args"]
    task = args.get("call", {}).get("task")
    return None if args["entry"] == "celery.backend_cleanup" else (args["entry"], task)


async def register(client: Client, space: bytes, new: Application, calls: Set[Call]) -> BeatKeys:
    """Return the keys of an application with these entries, and record it if it is new."""
    key = BeatKeys(space).applications
    while True:
        kv = only(await client.get(key))
        known = msgspec.json.decode(kv.value, type=list[Application]) if kv else []
        earlier = max(
            filter(new.is_release_of, known),
            key=lambda application: len(set(application.tasks).intersection(new.tasks)),
            default=None,
        )
        if earlier and new.tasks in ((), earlier.tasks):
            return BeatKeys(space, earlier.label)
        label, stopped = (
            (earlier.label, [])
            if earlier
            else await _choose_label(client, space, new, calls, known)
        )
        others = [application for application in known if application.label != label]
        value = msgspec.json.encode([*others, msgspec.structs.replace(new, label=label)])
        # Two beats may start at the same time.
        unchanged = ops.modified(key, "==", kv.mod_revision) if kv else ops.missing(key)
        if (await client.txn([unchanged], [ops.put(key, value)])).succeeded:
            if stopped:
                log.warning(
                    "beat: the application %r is new here, and does not send the schedules of "
                    "other applications. These have no running beat: %s. If they are obsolete, "
                    "delete them with `coord schedule remove`.",
                    new.name,
                    ", ".join(stopped),
                )
            if not earlier:
                await _warn_of_duplicates(client, space, new, calls, others)
            return BeatKeys(space, label)


async def _warn_of_duplicates(
    client: Client, space: bytes, new: Application, calls: Set[Call], others: Sequence[Application]
) -> None:
    """Report the entries that another application has too, as after a rename during a rollout."""
    for other in others:
        entries = await read_prefix(client, BeatKeys(space, other.label).entries)
        duplicates = [kv.value for kv in entries if call_of(kv.value) in calls]
        if duplicates:
            log.warning(
                "beat: the application %r with the default queue %r is new here, and has the same "
                "entries as %r with the default queue %r: %s. Each application sends its own, and "
                "pauses and edits are not copied. If it is the same application, repeat them for "
                "the new schedules, and delete the old ones with `coord schedule remove`.",
                new.name,
                new.default_queue,
                other.name,
                other.default_queue,
                ", ".join(msgspec.json.decode(schedule)["name"] for schedule in duplicates),
            )


async def _choose_label(
    client: Client, space: bytes, new: Application, calls: Set[Call], known: Sequence[Application]
) -> tuple[str, list[str]]:
    """Return the label of a new application, and the schedules of others that no beat sends."""
    labels = [application.label for application in known]
    served = await _served_queues(client, space, known)
    stopped: list[str] = []
    for label in dict.fromkeys(["", *labels]):
        keys = BeatKeys(space, label)
        schedules = [kv.value for kv in await read_prefix(client, keys.entries)]
        stored_calls = set(filter(None, map(call_of, schedules)))
        # Keys of 0.10.0 have no recorded application: adopt them if empty or if an entry matches.
        if label not in labels and (stored_calls & calls or not stored_calls):
            return label, []
        if keys.queue not in served:
            # The same entries, and no running beat: this is that application under a new name.
            if stored_calls and stored_calls == calls:
                return label, []
            stopped += (msgspec.json.decode(schedule)["name"] for schedule in schedules)
    stem = NOT_IN_NAMES.sub("-", new.name)[:LABEL_CHARS] or "app"
    candidates = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
    return next(label for label in candidates if label not in labels), stopped


async def _served_queues(client: Client, space: bytes, known: Sequence[Application]) -> set[str]:
    """Return the queues of running beats, and of those that are starting for the first time."""
    workers = await read_live_workers(client, Places())
    served = {*worker.given_queues for worker in workers}
    for application in known:
        if (await client.get(Keys(space).worker(application.connection.encode()))).kvs:
            served.add(BeatKeys(space, application.label).queue)
    return served
