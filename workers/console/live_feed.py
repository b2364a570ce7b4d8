"""Notifies pages of changes in the cluster, with watches.

A notification has no content: the page reads its data again. All pages with the same topic share
one watch. It is open before the notification is sent, so no change is missed. After a change it is
closed and opened again later, so a busy cluster does not send every change.

A watch without events does not show that the cluster is lost. So after a time without events, the
feed sends a request. A user who may not watch all keys of a topic is notified after each of these.

Pages poll for the last notification, so a watch stays open briefly after its last listener.
"""

import asyncio
import secrets
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import msgspec
from attrs import define, field

from coord.doctor.members import leader_text
from coord.errors import CoordError, ErrorCode, Misuse, Unavailable
from coord.recipes.parts.interfaces import Following, next_batch
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_members

INTERVAL_S = 0.25  # between two notifications of a topic
BUSY_INTERVAL_S = 1.0  # the same, for topics that a busy cluster changes all the time
BUSY = ("all", "jobs")
QUIET_S = 2.0  # time without events after which a request is sent
ANSWER_S = 2.0  # timeout of that request
LINGER_S = 5.0  # how long a topic is still watched without a listener
LISTENERS_MAX = 10_000
LOG_IN = (ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)
TOPICS: dict[str, Callable[[Places], bytes]] = {
    "all": lambda places: places.space,
    "jobs": lambda places: places.queues,
    "schedules": lambda places: places.schedules,
    "gates": lambda places: places.gates,
    "pipelines": lambda places: places.pipelines,
    "workers": lambda places: places.workers,
    "limits": lambda places: places.limits,
    "activity": lambda places: places.activity,
}
"""The prefix of keys that each topic covers."""


class Notification(msgspec.Struct, frozen=True):
    """A change notification for a page.

    Attributes:
        number: counts the notifications of a topic.
        lost: why changes cannot be followed; "" if they can.
        log_in: whether the reason is that the user must log in.
        watch: changes whenever `number` restarts, for example on another console.
    """

    number: int = 0
    lost: str = ""
    log_in: bool = False
    watch: str = ""


@define
class Topic:
    """The last notification of a topic, its listeners, and the task that watches it."""

    last: Notification = field(factory=lambda: Notification(watch=secrets.token_hex(8)))
    listeners: set[asyncio.Event] = field(factory=set)
    watching: asyncio.Task[None] | None = None
    lingering: asyncio.TimerHandle | None = None

    def notify(self, lost: str = "", *, log_in: bool = False) -> None:
        """Notify all listeners of a change, or once of the loss of the cluster."""
        if lost and lost == self.last.lost:
            return
        self.last = Notification(self.last.number + 1, lost, log_in, self.last.watch)
        for listener in self.listeners:
            listener.set()


class LiveFeed:
    """The notifications for one user. Topics that nobody asks for are not watched."""

    def __init__(self, store: JobStore) -> None:
        self._store = store
        self._topics: dict[str, Topic] = {}
        self._stopping = False
        self._members: tuple[str, ...] = ()

    async def listen(self, name: str) -> AsyncGenerator[Notification]:
        """Yield a notification immediately, after each change, and when the cluster is lost.

        Raises:
            Misuse: the topic does not exist.
            Unavailable: there are too many listeners.
        """
        if name not in TOPICS:
            raise Misuse(f"topic {name!r:.100} is not one of {', '.join(TOPICS)}")
        if sum(len(topic.listeners) for topic in self._topics.values()) >= LISTENERS_MAX:
            raise Unavailable(
                f"at most {LISTENERS_MAX} pages can be open", ErrorCode.TOO_MANY_REQUESTS
            )
        topic = self._topics.setdefault(name, Topic())
        changed = asyncio.Event()
        topic.listeners.add(changed)
        if topic.lingering is not None:
            topic.lingering.cancel()
        if topic.watching is None:
            topic.watching = asyncio.create_task(self._watch(topic, name), name=f"console {name}")
        try:
            if topic.last.number:
                changed.set()
            while not self._stopping:
                await changed.wait()
                changed.clear()
                yield topic.last
        finally:
            topic.listeners.discard(changed)
            if not topic.listeners:
                topic.lingering = asyncio.get_running_loop().call_later(
                    LINGER_S, self._drop_topic, name
                )
                if self._stopping:
                    self._drop_topic(name)

    async def last(self, name: str) -> Notification:
        """Return the last notification of a topic; raise like `listen`."""
        try:
            async with asyncio.timeout(2 * ANSWER_S), aclosing(self.listen(name)) as notifications:
                return await anext(notifications, Notification(lost="the session has ended"))
        except TimeoutError:
            return Notification(lost="no member can be reached")

    def stop(self) -> None:
        """End the iteration of all listeners."""
        self._stopping = True
        for name, topic in list(self._topics.items()):
            topic.notify()
            if not topic.listeners:
                self._drop_topic(name)

    def _drop_topic(self, name: str) -> None:
        topic = self._topics.pop(name)
        for handle in (topic.watching, topic.lingering):
            if handle is not None:
                handle.cancel()

    async def _watch(self, topic: Topic, name: str) -> None:
        """Notify a topic's listeners of changes until cancelled; poll if watching is forbidden."""
        while True:
            try:
                with if_permitted():
                    await self._follow_once(topic, name)
                    continue
                await self._probe_cluster()
                topic.notify()  # anything may have changed
                await asyncio.sleep(QUIET_S)
            except (CoordError, TimeoutError) as error:
                code = error.code if isinstance(error, CoordError) else None
                if code is not ErrorCode.COMPACTED:
                    reason = str(error) or "request timed out"
                    topic.notify(lost=reason, log_in=code in LOG_IN)
                await asyncio.sleep(INTERVAL_S)

    async def _follow_once(self, topic: Topic, name: str) -> None:
        """Open a watch, notify the listeners, and return after the next change."""
        clock = asyncio.get_running_loop().time
        async with self._store.client.watch(TOPICS[name](self._store.places), prefix=True) as watch:
            if topic.last.lost or not topic.last.number:
                await self._probe_cluster()  # a member without a quorum still opens watches
            # Notify only once the watch is open, so that no change falls between a page's read and
            # the watch.
            topic.notify()
            next_s = clock() + (BUSY_INTERVAL_S if name in BUSY else INTERVAL_S)
            await self._wait_for_change(watch, includes_members=name == "all")
        await asyncio.sleep(next_s - clock())

    async def _wait_for_change(self, watch: Following, *, includes_members: bool) -> None:
        """Wait for a watch event, or optionally for a change of the cluster's members.

        Raises:
            Unavailable, TimeoutError: the cluster does not answer.
        """
        batch = asyncio.create_task(next_batch(watch))
        try:
            while not (await asyncio.wait((batch,), timeout=QUIET_S))[0]:
                await self._probe_cluster()
                if includes_members and await self._have_members_changed():
                    return
            batch.result()
        finally:
            batch.cancel()
            await asyncio.wait((batch,))

    async def _probe_cluster(self) -> None:
        """Send a small read, which raises if the cluster does not answer within ANSWER_S."""
        async with asyncio.timeout(ANSWER_S):
            with if_permitted():  # a refusal is an answer too
                await self._store.client.get(self._store.places.steward, limit=1)

    async def _have_members_changed(self) -> bool:
        """Whether the leader, or the members that answer, have changed since the last call."""
        members = await read_members(self._store)
        before = self._members
        self._members = (leader_text(members), *(member.error for member in members))
        return self._members != before
