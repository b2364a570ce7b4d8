"""Every view and every hold meets a fork, threads, an outage, a bad value and a slow neighbour.

A view is current or says that it is not. A hold excludes everybody else, and ends with its block.
"""

import asyncio
import contextlib
import itertools
import logging
import logging.handlers
import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from typing import Any, NamedTuple

import pytest

import coord
from coord.client.blocking import Client, Session
from coord.errors import Misuse
from coord.recipes import Live, blocking
from coord.testing.local_cluster import free_base_port, started_cluster, wait_for

pytestmark = [
    pytest.mark.integration,
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]
WAIT_S = 60.0
_names = (f"row-{number}" for number in itertools.count())


class Watched(NamedTuple):
    """A view that is not open yet; `change(n)` is a write that it `shows(n)` afterwards."""

    view: Any
    change: Callable[[int], object]
    shows: Callable[[int], bool]


def live(client: Client, name: str) -> Watched:
    def take(events: Any) -> None:
        for event in events:
            event.kv.value.decode()  # raises for the bad value

    view = blocking.Live(client, f"{name}/", take)
    return Watched(
        view, lambda n: client.put(f"{name}/{n}"), lambda n: f"{name}/{n}".encode() in view.keys
    )


def config(client: Client, name: str) -> Watched:
    view = blocking.Config(client, f"{name}/")
    setting = view.setting("it", int, 0)
    return Watched(view, lambda n: view.set("it", n), lambda n: setting.value == n)


def instances(client: Client, name: str) -> Watched:
    view = blocking.Registry(client, name[:1]).follow(name[1:])
    return Watched(
        view,
        lambda n: client.put(f"{name}/it", f'{{"address": "host:{n}"}}'),
        lambda n: [each.address for each in view.living] == [f"host:{n}"],
    )


def group(client: Client, name: str) -> Watched:
    view = blocking.Group(client, f"{name}/")
    return Watched(
        view,
        lambda n: client.put(f"{name}/{n}"),
        lambda n: str(n) in [each.name for each in view.members],
    )


def monitor(client: Client, name: str) -> Watched:
    view = blocking.Monitor(client, f"{name}/")
    return Watched(view, lambda n: client.put(f"{name}/{n}"), lambda n: str(n) in view.present)


def board(client: Client, name: str) -> Watched:
    view = blocking.Board(client, f"{name}/")
    return Watched(
        view,
        lambda n: client.put(f"{name}/it", f'{{"done": {n}}}'),
        lambda n: [each.done for each in view.tasks.values()] == [n],
    )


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


Holding = Callable[[Session], AbstractContextManager[object]]


def block_lock(client: Client, name: str) -> Holding:
    lock = client.lock(name, ttl=600)
    return lambda _: lock


def lock(client: Client, name: str) -> Holding:
    return blocking.Lock(client, name).acquire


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


def semaphore(client: Client, name: str) -> Holding:
    return blocking.Semaphore(client, name, 1).acquire


def multi_lock(client: Client, name: str) -> Holding:
    return blocking.MultiLock(client, [name, f"{name}/more"]).acquire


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
VIEWS = [live, config, instances, group, monitor, board, latch]
HOLDS = [
    *(block_lock, lock, write_lock, read_and_write_lock, semaphore, multi_lock),
    *(election, membership),
]
each_view = pytest.mark.parametrize("row", VIEWS, ids=lambda row: row.__name__)
each_hold = pytest.mark.parametrize("row", HOLDS, ids=lambda row: row.__name__)
MakeView = Callable[[Client, str], Watched]
MakeHold = Callable[[Client, str], Holding]


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints: str) -> Iterator[Client]:
    with coord.connect(endpoints, timeout=WAIT_S) as made:
        yield made


@pytest.fixture
def name() -> str:
    return next(_names)


def eventually(holds: Callable[[], object]) -> None:
    wait_for(lambda: bool(holds()), WAIT_S, lambda: "it did not happen")


def follows(watched: Watched, n: int) -> None:
    watched.change(n)
    eventually(lambda: watched.shows(n) and watched.view.error is None)


@contextlib.contextmanager
def child(work: Callable[[], object]) -> Iterator[None]:
    """Do `work` in a forked process during the block; it must succeed."""
    if not (pid := os.fork()):
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(2 * int(WAIT_S))
        try:
            work()
            os._exit(0)
        except BaseException:
            logging.getLogger().exception("in the child")
        finally:
            os._exit(1)
    try:
        yield
    finally:
        status = os.waitpid(pid, 0)[1]
    assert status == 0


def count_up(client: Client, holding: Holding, session: Session, key: str) -> None:
    for _ in range(5):
        with holding(session):
            found = client.get(key).kvs
            client.put(key, str(int(found[0].value) + 1 if found else 1))


def counted(client: Client, key: str) -> int:
    return int(client.get(key).kvs[0].value)


def contend(client: Client, holding: Holding, name: str, threads: int = 3) -> None:
    with client.session(ttl=WAIT_S) as session, ThreadPoolExecutor(threads) as pool:
        list(pool.map(lambda _: count_up(client, holding, session, f"n/{name}"), range(threads)))


# --- a fork ---


@each_view
def test_a_view_follows_on_both_sides_of_a_fork(row: MakeView, client: Client, name: str) -> None:
    watched = row(client, name)

    def work() -> None:
        if row is latch:  # the parent leads, and must not seem to lead here
            assert watched.view.leadership is None
            eventually(lambda: client.get(f"{name}/", prefix=True).count == 2)
            client.put(f"ready/{name}")
            eventually(lambda: watched.view.leadership)
        else:
            follows(watched, 2)

    with ExitStack() as opened:
        opened.enter_context(watched.view)
        follows(watched, 1)
        with child(work):
            if row is latch:
                eventually(lambda: client.get(f"ready/{name}").count)
                watched.view.wait().resign()
        follows(watched, 3)


@each_hold
def test_a_hold_excludes_a_forked_child(row: MakeHold, client: Client, name: str) -> None:
    holding = row(client, name)
    contend(client, holding, name, 1)
    with child(lambda: contend(client, holding, name, 1)):
        contend(client, holding, name, 1)
    assert counted(client, f"n/{name}") == 15


@each_hold
def test_a_child_that_leaves_the_block_of_its_parent_releases_nothing(
    row: MakeHold, client: Client, name: str
) -> None:
    with client.session(ttl=WAIT_S) as session, ExitStack() as block:
        block.enter_context(row(client, name)(session))
        before = client.get(f"{name}/", prefix=True).kvs
        with child(lambda: (client.get("any"), block.close(), session.close())):  # type: ignore[func-returns-value]
            pass
        assert client.get(f"{name}/", prefix=True).kvs == before != ()


def test_recipes_that_hold_nothing_work_in_a_child(client: Client, name: str) -> None:
    build, queue = blocking.Build(client, f"{name}/b/"), blocking.Queue(client, f"{name}/q/")
    counter, value = (
        blocking.Counter(client, f"{name}/c"),
        blocking.AtomicValue(client, f"{name}/v"),
    )
    barrier = blocking.Barrier(client, f"{name}/barrier")

    def work() -> None:
        build.take_part(None, lambda _: "built", after=build.revision())
        queue.put("item")
        value.update(lambda old: (old or b"") + b"x")
        barrier.wait()
        with ThreadPoolExecutor(3) as pool:  # waiting for a turn binds a lock to its event loop
            list(pool.map(counter.add, [1] * 20))

    work()
    with child(work):
        pass
    assert (build.wait().version, queue.counts().ready) == (2, 2)
    assert (counter.get(), value.get().value) == (40, b"xx")


def test_a_child_does_not_wait_for_a_computation_of_its_parent(client: Client, name: str) -> None:
    build, ending = blocking.Build(client, f"{name}/"), threading.Event()

    def overtaken(_: object) -> str:
        client.put(f"{name}/result", "of another")
        ending.wait(3 * WAIT_S)
        return "dropped"

    try:
        first = build.take_part(None, overtaken)
        with child(lambda: build.take_part(None, lambda _: "new", after=first.revision)):
            pass
    finally:
        ending.set()
    assert build.wait().value == b"new"


def test_handlers_of_settings_run_in_a_child_that_reads_nothing(client: Client, name: str) -> None:
    told, settings = list[int](), blocking.Config(client, f"{name}/")
    settings.setting("it", int, 0).on_change(told.append)
    with settings, child(lambda: eventually(lambda: told == [1])):
        settings.set("it", 1)


def test_an_asyncio_view_tells_a_child_that_it_is_stale(endpoints: str, name: str) -> None:
    async def main() -> None:
        async with coord.aio.connect(endpoints) as client, Live(client, f"{name}/") as view:
            with child(lambda: eventually(lambda: "forked" in str(view.error))):
                assert not isinstance(view.error, Misuse)

    asyncio.run(main())


# --- threads ---


@each_view
def test_threads_read_a_view_while_it_changes(row: MakeView, client: Client, name: str) -> None:
    watched, stopping = row(client, name), threading.Event()

    def read() -> None:
        revision = 0
        while not stopping.wait(0.001):
            watched.shows(1)
            assert revision <= (revision := watched.view.revision)

    with watched.view, ThreadPoolExecutor(3) as pool:
        follows(watched, 1)
        readers = [pool.submit(read) for _ in range(3)]
        try:
            for n in range(2, 6):
                follows(watched, n)
        finally:
            stopping.set()
        for reader in readers:
            reader.result()


@each_hold
def test_threads_that_share_a_hold_lose_no_update(row: MakeHold, client: Client, name: str) -> None:
    contend(client, row(client, name), name)
    assert counted(client, f"n/{name}") == 15


# --- a bad value ---


@each_view
def test_a_view_goes_on_after_a_bad_value(row: MakeView, client: Client, name: str) -> None:
    watched = row(client, name)
    with watched.view:
        for bad in (b"\xff", b"[" * 100_000):
            client.put(f"{name}/it", bad)
            client.put(name.encode() + b"/\xff", bad)
        follows(watched, 1)


@each_hold
def test_a_hold_ignores_foreign_keys_and_ends_with_a_block_that_raises(
    row: MakeHold, client: Client, name: str
) -> None:
    client.put(name.encode() + b"/\xff", b"\xff")
    holding = row(client, name)
    with client.session(ttl=600) as session:
        with pytest.raises(LookupError), holding(session):
            raise LookupError
        contend(client, holding, name)
    assert counted(client, f"n/{name}") == 15


# --- a slow neighbour ---


@pytest.fixture(scope="module")
def burdened(endpoints: str) -> Iterator[Client]:
    """Return a client with a watch whose 20 MB nobody reads."""
    with coord.connect(endpoints, timeout=WAIT_S) as made, made.watch("unread"):
        for _ in range(40):
            made.put("unread", bytes(500_000))
        yield made


@each_view
def test_a_view_is_not_delayed_by_an_unread_watch(
    row: MakeView, burdened: Client, name: str
) -> None:
    watched = row(burdened, name)
    with watched.view:
        follows(watched, 1)
        follows(watched, 2)


@each_hold
def test_a_hold_is_not_delayed_by_an_unread_watch(
    row: MakeHold, burdened: Client, name: str
) -> None:
    contend(burdened, row(burdened, name), name)
    assert counted(burdened, f"n/{name}") == 15


# --- an outage ---


class Aftermath(NamedTuple):
    """What one outage did to all rows, which were open when it began."""

    client: Client
    views: dict[MakeView, Watched]
    errors: dict[MakeView, object]
    warnings: list[str]
    holds: dict[MakeHold, Holding]


@pytest.fixture(scope="module")
def aftermath(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Aftermath]:
    folder, base = tmp_path_factory.mktemp("outage"), free_base_port(1)
    log = logging.handlers.BufferingHandler(10_000)
    with ExitStack() as stack:
        logging.getLogger("coord").addHandler(log)
        stack.callback(logging.getLogger("coord").removeHandler, log)
        store = stack.enter_context(ExitStack())
        cluster = store.enter_context(started_cluster(folder, nodes=1, base_port=base))
        client = stack.enter_context(coord.connect(cluster.endpoints, timeout=5))
        session = stack.enter_context(client.session(ttl=600))
        views: dict[MakeView, Watched] = {row: row(client, f"of-{row.__name__}") for row in VIEWS}
        holds: dict[MakeHold, Holding] = {row: row(client, row.__name__) for row in HOLDS}
        for watched in views.values():
            stack.enter_context(watched.view)
        inside, down = threading.Barrier(len(holds) + 1, timeout=WAIT_S), threading.Event()

        def hold(holding: Holding) -> None:
            with contextlib.suppress(coord.recipes.SessionLost), holding(session):
                inside.wait()
                down.wait(WAIT_S)

        with ThreadPoolExecutor(len(holds)) as pool:
            blocks = pool.map(hold, holds.values())
            inside.wait()
            store.close()
            eventually(lambda: all(each.view.error for each in views.values()))
            errors = {row: each.view.error for row, each in views.items()}
            down.set()
            list(blocks)
        warnings = [record.getMessage() for record in log.buffer]
        store.enter_context(started_cluster(folder, nodes=1, base_port=base))
        eventually(lambda: all(each.view.error is None for each in views.values()))
        yield Aftermath(client, views, errors, warnings, holds)


@each_view
def test_a_view_tells_of_an_outage_and_goes_on(row: MakeView, aftermath: Aftermath) -> None:
    assert "no news from the cluster" in str(aftermath.errors[row])
    assert sum(f"'of-{row.__name__}/' may be out of date" in w for w in aftermath.warnings) == 1
    follows(aftermath.views[row], 1)


@each_hold
def test_a_hold_whose_block_ended_in_an_outage_is_free_afterwards(
    row: MakeHold, aftermath: Aftermath
) -> None:
    contend(aftermath.client, aftermath.holds[row], row.__name__)
    assert counted(aftermath.client, f"n/{row.__name__}") == 15
