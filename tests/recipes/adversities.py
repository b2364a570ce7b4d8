"""The rows of the table of adversities: every public recipe, as a blocking program uses it.

Views and holds have a form of their own, for the adversities that only they can meet. As `USES`,
all rows have one: a context that opens what a program keeps, and gives a round of work to repeat.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, TypeVar

from coord import recipes
from coord.client.blocking import Client, Session
from coord.client.retrying import keep_running, until_answered
from coord.errors import CoordError
from coord.recipes import SessionLost, Signal, Size, blocking
from tests.waiting import until

F = TypeVar("F")
COVERED: set[str] = set()


def covers(names: str) -> Callable[[F], F]:
    """Note the public names that a row uses."""
    COVERED.update(names.split())
    return lambda row: row


class Watched(NamedTuple):
    """A view that is not open yet; `change(n)` is a write that it `shows(n)` afterwards."""

    view: Any
    change: Callable[[int], object]
    shows: Callable[[int], bool]


@covers("Live")
def live(client: Client, name: str) -> Watched:
    def take(events: Any) -> None:
        for event in events:
            event.kv.value.decode()  # raises for the bad value

    view = blocking.Live(client, f"{name}/", take)
    return Watched(
        view, lambda n: client.put(f"{name}/{n}"), lambda n: f"{name}/{n}".encode() in view.keys
    )


@covers("Config Setting")
def config(client: Client, name: str) -> Watched:
    view = blocking.Config(client, f"{name}/")
    setting = view.setting("it", int, 0)
    return Watched(view, lambda n: view.set("it", n), lambda n: setting.value == n)


@covers("Registry")
def instances(client: Client, name: str) -> Watched:
    view = blocking.Registry(client, name[:1]).follow(name[1:])
    return Watched(
        view,
        lambda n: client.put(f"{name}/it", f'{{"address": "host:{n}"}}'),
        lambda n: [each.address for each in view.living] == [f"host:{n}"],
    )


@covers("Group")
def group(client: Client, name: str) -> Watched:
    view = blocking.Group(client, f"{name}/")
    return Watched(
        view,
        lambda n: client.put(f"{name}/{n}"),
        lambda n: str(n) in [each.name for each in view.members],
    )


@covers("Monitor")
def monitor(client: Client, name: str) -> Watched:
    view = blocking.Monitor(client, f"{name}/")
    return Watched(view, lambda n: client.put(f"{name}/{n}"), lambda n: str(n) in view.present)


@covers("Board")
def board(client: Client, name: str) -> Watched:
    view = blocking.Board(client, f"{name}/")
    return Watched(
        view,
        lambda n: client.put(f"{name}/it", f'{{"done": {n}}}'),
        lambda n: [each.done for each in view.tasks.values()] == [n],
    )


@covers("Latch")
def latch(client: Client, name: str) -> Watched:
    """Its change is the end of the leadership, after which it leads with a larger token."""
    view, ended = blocking.Latch(client, f"{name}/", ttl=3), {}

    def change(n: int) -> None:
        ended[n] = client.delete(f"{name}/", prefix=True).revision

    def shows(n: int) -> bool:
        leadership = view.leadership
        if leadership is None:
            return False
        return client.txn([leadership.guard()]).succeeded and leadership.token > ended[n]

    return Watched(view, change, shows)


@covers("Build BuildView")
def build(client: Client, name: str) -> Watched:
    built = blocking.Build(client, f"{name}/")
    view = built.follow(lambda _: next((kv.value for kv in client.get(f"{name}/it").kvs), b""))

    def change(n: int) -> None:
        client.put(f"{name}/it", str(n))
        built.rebuild()

    return Watched(view, change, lambda n: bool(view.current and view.current.value == b"%d" % n))


Holding = Callable[[Session], AbstractContextManager[object]]


def block_lock(client: Client, name: str) -> Holding:
    lock = client.lock(name, ttl=600)
    return lambda _: lock


@covers("Lock Hold")
def lock(client: Client, name: str) -> Holding:
    return blocking.Lock(client, name).acquire


@covers("RWLock")
def write_lock(client: Client, name: str) -> Holding:
    return blocking.RWLock(client, name).write


def read_and_write_lock(client: Client, name: str) -> Holding:
    shared = blocking.RWLock(client, name)

    @contextlib.contextmanager
    def holding(session: Session) -> Iterator[None]:
        shared.read(session).release()
        with shared.write(session), shared.read(session):
            yield

    return holding


@covers("Semaphore")
def semaphore(client: Client, name: str) -> Holding:
    return blocking.Semaphore(client, name, 1).acquire


@covers("MultiLock MultiHold")
def multi_lock(client: Client, name: str) -> Holding:
    return blocking.MultiLock(client, [name, f"{name}/more"]).acquire


@covers("Election Leadership")
def election(client: Client, name: str) -> Holding:
    shared = blocking.Election(client, f"{name}/")

    @contextlib.contextmanager
    def holding(_: Session) -> Iterator[None]:
        with client.session(ttl=LEASE_S) as own, shared.hold(own):  # a session is one candidate
            yield

    return holding


def membership(client: Client, name: str) -> Holding:
    return lambda _: blocking.Group(client, f"{name}/").join("only", ttl=LEASE_S)


LEASE_S = 10
VIEWS = [live, config, instances, group, monitor, board, latch, build]
HOLDS = [
    *(block_lock, lock, write_lock, read_and_write_lock, semaphore, multi_lock),
    *(election, membership),
]
MakeView = Callable[[Client, str], Watched]
MakeHold = Callable[[Client, str], Holding]


def follows(watched: Watched, n: int) -> None:
    watched.change(n)
    until(lambda: watched.shows(n) and watched.view.error is None)


class Use(NamedTuple):
    """An open recipe. `work(n)` is a round that must succeed; a local copy `shows(n)` after it."""

    work: Callable[[int], object]
    shows: Callable[[int], bool] | None = None
    error: Callable[[], object] | None = None


MakeUse = Callable[[Client, str], AbstractContextManager[Use]]
USES: dict[str, MakeUse] = {}
Row = Callable[[Client, str], Iterator[Use]]
Round = Callable[[Client, str, Session, int], None]


def use(row: Row, name: str = "") -> None:
    USES[name or row.__name__] = contextlib.contextmanager(row)


def call(work: Round) -> None:
    """Add a row that keeps nothing open; each round has a session."""

    def row(client: Client, name: str) -> Iterator[Use]:
        def in_session(n: int) -> None:
            with client.session(ttl=LEASE_S) as session:
                work(client, name, session, n)

        yield Use(in_session)

    use(row, work.__name__)


def _add_view(make: MakeView) -> None:
    def row(client: Client, name: str) -> Iterator[Use]:
        watched = make(client, name)
        with watched.view.patient():
            shows = None if make is latch else watched.shows
            yield Use(lambda n: follows(watched, n), shows, lambda: watched.view.error)

    use(row, make.__name__)


def _add_hold(make: MakeHold) -> None:
    def row(client: Client, name: str) -> Iterator[Use]:
        holding = make(client, name)

        def hold(_: int) -> None:
            with client.session(ttl=LEASE_S) as session, holding(session):
                assert client.get(f"{name}/", prefix=True).count

        yield Use(hold)

    use(row, make.__name__)


def _add_queue(kind: str) -> None:
    def row(client: Client, name: str) -> Iterator[Use]:
        queue = getattr(blocking, kind)(client, f"{name}/")

        def pass_through(n: int) -> None:
            with client.session(ttl=LEASE_S) as session:
                consumer = blocking.Consumer(queue, session, "me")
                queue.put(str(n), **({"name": str(n)} if kind == "IdQueue" else {}))
                (item,) = consumer.take()
                assert item.body == b"%d" % n
                consumer.complete(item)

        yield Use(pass_through)

    use(covers(f"{kind} Consumer")(row), kind)


for _view in VIEWS:
    _add_view(_view)
for _hold in HOLDS:
    _add_hold(_hold)
for _kind in ("Queue", "PriorityQueue", "IdQueue"):
    _add_queue(_kind)


@contextlib.contextmanager
def running(client: Client, work: Callable[[Any], Coroutine[Any, Any, object]]) -> Iterator[None]:
    """Run a coroutine with the asyncio client behind a blocking one; it must not end."""

    async def start() -> asyncio.Task[object]:
        return asyncio.create_task(work(client._client))

    async def stop() -> None:
        assert not task.done(), task
        task.cancel()
        await asyncio.wait((task,))

    task = client._portal.run(start())
    try:
        yield
    finally:
        client._portal.run(stop())


@use
@covers("Reporter")
def reporter(client: Client, name: str) -> Iterator[Use]:
    with blocking.Reporter(client, None, f"{name}/") as opened:

        def report(n: int) -> None:
            opened.report("it", n)
            until(lambda: any(b":%d," % n in kv.value for kv in client.get(f"{name}/it").kvs))
            until(lambda: opened.error is None)

        yield Use(report)


@use
@covers("Presence Balancer")
def service(client: Client, name: str) -> Iterator[Use]:
    registry, instance = blocking.Registry(client, f"{name}/"), recipes.Instance("host:1")
    with (
        registry.register("it", instance).patient() as presence,
        registry.follow("it").patient() as living,
    ):

        def pick(_: int) -> None:
            until(lambda: presence.is_here and living.living and living.error is None)
            assert blocking.Balancer(living).pick() == instance

        yield Use(pick, error=lambda: living.error)


@use
@covers("Mirror")
def mirror(client: Client, name: str) -> Iterator[Use]:
    with blocking.Mirror(client, f"{name}/").patient() as copy:

        def shows(n: int) -> bool:
            client.put(f"{name}/mark")
            copy.change()
            return f"{name}/{n}".encode() in copy.keys

        def follow(n: int) -> None:
            client.put(f"{name}/{n}")
            until(lambda: shows(n))

        def error() -> CoordError | None:
            try:
                copy.change()
            except CoordError as raised:
                return raised
            return None

        yield Use(follow, shows, error)


@use
@covers("NoticeBoard")
def notice_board(client: Client, name: str) -> Iterator[Use]:
    known: dict[str, bytes | None] = {}

    async def read(behind: Any) -> None:
        bookmark = 0

        async def follow() -> None:
            nonlocal bookmark
            async for notices in recipes.NoticeBoard(behind, f"{name}/").follow(bookmark):
                known.update((notice.subject, notice.body) for notice in notices)
                bookmark = notices[-1].revision

        await keep_running(follow, on=CoordError)  # its errors ask for that

    def post(n: int) -> None:
        blocking.NoticeBoard(client, f"{name}/").write("it", str(n))
        until(lambda: known.get("it") == b"%d" % n)

    with running(client, read):
        yield Use(post, lambda n: known.get("it") == b"%d" % n)


@use
@covers("Partitioner")
def partitioner(client: Client, name: str) -> Iterator[Use]:
    member = recipes.Partitioner(client._client, f"{name}/", "me")

    async def work(_: object) -> None:
        return

    def add(n: int) -> None:
        client._portal.run(member.add(str(n)))
        until(lambda: str(n) in member.held)

    with running(client, lambda _: member.run(work)):
        yield Use(add, lambda n: str(n) in member.held)


@use
@covers("DelayQueue Mover")
def mover(client: Client, name: str) -> Iterator[Use]:
    queue = blocking.DelayQueue(client, f"{name}/")

    async def move(behind: Any) -> None:
        while True:
            session = await until_answered(behind.session)
            with contextlib.suppress(SessionLost):
                await recipes.Mover(recipes.DelayQueue(behind, f"{name}/"), session).run()

    def delay(n: int) -> None:
        before = queue.counts().ready
        queue.put(str(n), delay=0.01)
        until(lambda: queue.counts().ready > before)

    with running(client, move):
        yield Use(delay)


@use
@covers("Gate GateWatch")
def gate_watch(client: Client, name: str) -> Iterator[Use]:
    def signal(n: int) -> None:
        blocking.Gate(client, f"{name}/{n + 1}", Signal(f"go-{name}/{n + 1}")).declare()
        blocking.Gate(client, f"{name}/{n}", Signal(f"go-{name}/{n}")).declare()
        client.put(f"go-{name}/{n}")
        until(lambda: client.get(f"{name}/{n}/open").count)

    with running(client, lambda behind: recipes.GateWatch(behind, f"{name}/").run()):
        yield Use(signal)


@use
@covers("Counter AtomicValue Transaction transact")
def values(client: Client, name: str) -> Iterator[Use]:
    counter = blocking.Counter(client, f"{name}/counter")
    value = blocking.AtomicValue(client, f"{name}/value")

    def add(_: int) -> None:
        before = counter.get()
        assert counter.add() == before + 1
        assert len(value.update(lambda old: (old or b"") + b"x").value or b"") == before + 1
        blocking.transact(client, lambda it: it.put(f"{name}/", (it.get(f"{name}/") or b"") + b"x"))
        assert len(client.get(f"{name}/").kvs[0].value) == before + 1

    yield Use(add)


@call
def single_build(client: Client, name: str, session: Session, n: int) -> None:
    built = blocking.Build(client, f"{name}/")
    made = built.take_part(session, lambda _: str(n), after=built.revision())
    assert (made.value, built.wait()) == (b"%d" % n, made)


@call
@covers("Barrier DoubleBarrier")
def barriers(client: Client, name: str, session: Session, n: int) -> None:
    barrier = blocking.Barrier(client, f"{name}/single")
    barrier.shut(session)
    with ThreadPoolExecutor(1) as pool:
        passing = pool.submit(barrier.wait)
        barrier.open()
        passing.result()
    blocking.DoubleBarrier(client, f"{name}/double", 1).enter(session).leave()


@call
@covers("SizeGate SignalGate BatchGate")
def gates(client: Client, name: str, session: Session, n: int) -> None:
    queue = blocking.Queue(client, f"{name}/{n}/")
    signal = blocking.SignalGate(client, f"{name}/signal-{n}")
    queue.put("item")
    signal.open()
    signal.wait()
    blocking.SizeGate(client, f"{name}/size-{n}", f"{name}/{n}/ready/", 1).wait()
    batch = blocking.BatchGate(queue, f"{name}/batch-{n}", Size(f"{name}/{n}/ready/", 1))
    assert len(blocking.Consumer(queue, session, "me", batch).take()) == 1


@call
@covers("HandOver")
def hand_over(client: Client, name: str, session: Session, n: int) -> None:
    requests = blocking.HandOver(client, name)
    requests.ask(session, n, "please")
    assert requests.asked(n).message == "please"


@call
@covers("Claimer IdleLine")
def claims(client: Client, name: str, session: Session, n: int) -> None:
    behind, folder = client._client, f"{name}/{n}/".encode()
    client.put(folder + b"from/item")
    claimer = recipes.Claimer(behind, session._session, folder + b"from/", folder + b"to/")
    line = recipes.IdleLine(behind, claimer, folder + b"idle/", b"me")
    assert len(client._portal.run(line.claim())) == 1
