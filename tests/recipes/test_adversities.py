"""The table of adversities; its rows are in `adversities.py`.

Every public recipe meets an outage, a start during it, a restore and a withdrawn permission, and
every handler is tried as an `async def`. Views and holds also meet a fork, threads, a bad value and
a slow neighbour.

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
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from enum import Enum
from typing import Any, NamedTuple

import attrs
import msgspec
import pytest

import coord
from coord.client.blocking import Client, Session
from coord.errors import Misuse, Refused
from coord.recipes import Live, blocking
from coord.testing.local_cluster import free_base_port, started_cluster, wait_for
from tests.recipes.adversities import (
    COVERED,
    HOLDS,
    USES,
    VIEWS,
    Holding,
    MakeHold,
    MakeView,
    Use,
    Watched,
    follows,
    latch,
)
from tests.recipes.lone_member import LoneMember
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]
_names = (f"row-{number}" for number in itertools.count())


each_view = pytest.mark.parametrize("row", VIEWS, ids=lambda row: row.__name__)
each_use = pytest.mark.parametrize("row", USES)
each_hold = pytest.mark.parametrize("row", HOLDS, ids=lambda row: row.__name__)


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints: str) -> Iterator[Client]:
    with coord.connect(endpoints, timeout=TIMEOUT_S) as made:
        yield made


@pytest.fixture
def name() -> str:
    return next(_names)


@contextlib.contextmanager
def child(work: Callable[[], object]) -> Iterator[None]:
    """Do `work` in a forked process during the block; it must succeed."""
    if not (pid := os.fork()):
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(2 * int(TIMEOUT_S))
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
    with client.session(ttl=TIMEOUT_S) as session, ThreadPoolExecutor(threads) as pool:
        list(pool.map(lambda _: count_up(client, holding, session, f"n/{name}"), range(threads)))


# --- a fork ---


@each_view
def test_a_view_follows_on_both_sides_of_a_fork(row: MakeView, client: Client, name: str) -> None:
    watched = row(client, name)

    def work() -> None:
        if row is latch:  # the parent leads, and must not seem to lead here
            assert watched.view.leadership is None
            until(lambda: client.get(f"{name}/", prefix=True).count == 2)
            client.put(f"ready/{name}")
            until(lambda: watched.view.leadership)
        else:
            follows(watched, 2)

    with ExitStack() as opened:
        opened.enter_context(watched.view)
        follows(watched, 1)
        with child(work):
            if row is latch:
                until(lambda: client.get(f"ready/{name}").count)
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
    with client.session(ttl=TIMEOUT_S) as session, ExitStack() as block:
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
        ending.wait(3 * TIMEOUT_S)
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
    with settings, child(lambda: until(lambda: told == [1])):
        settings.set("it", 1)


@each_view
def test_a_view_follows_in_a_child_before_its_first_use(
    row: MakeView, client: Client, name: str
) -> None:
    watched = row(client, name)
    with watched.view:
        follows(watched, 1)
        mirror = watched.view._target._mirror
        followed = mirror._key + (b"any" if mirror._prefix else b"")

        def sees_a_write() -> None:
            written = client.put(followed).revision
            until(lambda: mirror.revision >= written)

        def work() -> None:
            sees_a_write()  # which may precede the child's read of the keys
            sees_a_write()
            # A pool's process must not lead. Only the latch of the parent is in line.
            assert client.get(f"{name}/", prefix=True).count == 2 or row is not latch

        with child(work):
            pass


def test_a_fork_of_a_computation_is_no_candidate(client: Client, name: str) -> None:
    def work() -> None:
        until(lambda: "no version" in str(view.error))
        with pytest.raises(TimeoutError):
            wait_for(lambda: client.get(f"{name}/line/", prefix=True).count > 1, 0.5, str)

    def compute(_: object) -> str:
        entered.wait(TIMEOUT_S)
        try:
            with child(work):
                return "alone"
        except AssertionError:
            return "with its child"

    entered, view = threading.Event(), blocking.Build(client, f"{name}/").follow(compute)
    with view:
        entered.set()
        assert view.wait().value == b"alone"


def test_the_condition_of_until_may_read_a_blocking_view(client: Client, name: str) -> None:
    with blocking.Build(client, f"{name}/").follow(lambda _: "built") as view:
        view.until(lambda: view.current is not None)
        assert view.wait().value == b"built"


def test_an_asyncio_view_tells_a_child_that_it_is_stale(endpoints: str, name: str) -> None:
    async def main() -> None:
        async with coord.aio.connect(endpoints) as client, Live(client, f"{name}/") as view:
            with child(lambda: until(lambda: "forked" in str(view.error))):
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
def test_a_view_continues_after_a_bad_value(row: MakeView, client: Client, name: str) -> None:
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
    with coord.connect(endpoints, timeout=TIMEOUT_S) as made, made.watch("unread"):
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
        until(lambda: all(each.view.error is None for each in views.values()))  # a first build
        inside, down = threading.Barrier(len(holds) + 1, timeout=TIMEOUT_S), threading.Event()

        def hold(holding: Holding) -> None:
            with contextlib.suppress(coord.recipes.SessionLost), holding(session):
                inside.wait()
                down.wait(TIMEOUT_S)

        with ThreadPoolExecutor(len(holds)) as pool:
            blocks = pool.map(hold, holds.values())
            inside.wait()
            store.close()
            until(lambda: all(each.view.error for each in views.values()))
            errors = {row: each.view.error for row, each in views.items()}
            down.set()
            list(blocks)
        warnings = [record.getMessage() for record in log.buffer]
        store.enter_context(started_cluster(folder, nodes=1, base_port=base))
        until(lambda: all(each.view.error is None for each in views.values()))
        yield Aftermath(client, views, errors, warnings, holds)


@each_view
def test_a_view_reports_an_outage_and_continues(row: MakeView, aftermath: Aftermath) -> None:
    assert "no message from the cluster" in str(aftermath.errors[row])
    assert sum(f"'of-{row.__name__}/' may be out of date" in w for w in aftermath.warnings) == 1
    follows(aftermath.views[row], 1)


@each_hold
def test_a_hold_whose_block_ended_in_an_outage_is_free_afterwards(
    row: MakeHold, aftermath: Aftermath
) -> None:
    contend(aftermath.client, aftermath.holds[row], row.__name__)
    assert counted(aftermath.client, f"n/{row.__name__}") == 15


# --- every recipe ---


def test_every_public_recipe_has_a_row() -> None:
    def is_recipe(found: Any) -> bool:
        is_value = isinstance(found, type) and issubclass(found, Exception | Enum | msgspec.Struct)
        return not (is_value or attrs.has(found))

    names = vars(coord.recipes)["__all__"]
    without_a_cluster = {"BlobStore", "WallTimer", "divide", "rolled_up"}
    public = {name for name in names if is_recipe(getattr(coord.recipes, name))}
    assert public - without_a_cluster == COVERED


Outcomes = dict[str, Future[Any]]


def for_all(work: Callable[[str], object]) -> Outcomes:
    """Do something for all rows at once, and keep the outcome of each for its own test."""
    with ThreadPoolExecutor(len(USES)) as pool:
        return {row: pool.submit(work, row) for row in USES}


class Program:
    """A client with all rows open, under names that begin with `prefix`."""

    def __init__(self, client: Client, prefix: str) -> None:
        self._client, self._prefix = client, prefix
        self._blocks = {row: ExitStack() for row in USES}
        self.uses: dict[str, Use] = {}

    def open(self, row: str) -> Use:
        if row not in self.uses:
            opening = USES[row](self._client, f"{self._prefix}-{row}")
            self.uses[row] = self._blocks[row].enter_context(opening)
        return self.uses[row]

    def work(self, n: int) -> Outcomes:
        return for_all(lambda row: self.open(row).work(n))

    def close(self) -> None:
        for outcome in for_all(lambda row: self._blocks[row].close()).values():
            outcome.result()


class Story(NamedTuple):
    """What became of each row, as one member went through all adversities."""

    before: list[Outcomes]
    start_in_outage: Outcomes
    after_outage: list[Outcomes]
    after_restore: list[Outcomes]
    while_denied: Outcomes
    after_denial: Outcomes


@pytest.fixture(scope="module")
def story(tmp_path_factory: pytest.TempPathFactory) -> Story:
    with ExitStack() as stack:
        member = stack.enter_context(LoneMember(tmp_path_factory.mktemp("story")))

        def program(prefix: str, timeout: float, **access: Any) -> Program:
            client = coord.connect(member.endpoints, timeout=timeout, **access)
            made = Program(stack.enter_context(client), prefix)
            return stack.enter_context(contextlib.closing(made))

        early = program("early", TIMEOUT_S)
        before = [early.work(1)]
        member.save()
        before.append(early.work(2))
        member.restore()

        def goes_back(row: str) -> None:
            if (shows := early.uses[row].shows) is not None:
                until(lambda: shows(1) and not shows(2))

        after_restore = [for_all(goes_back), early.work(2)]

        member.stop()
        late = program("late", 8)
        start_in_outage = for_all(late.open)
        member.start()
        after_outage = [early.work(3), late.work(1)]
        early.close()
        late.close()

        root = stack.enter_context(
            coord.connect(member.endpoints, timeout=TIMEOUT_S, user="root", password="of root")
        )
        root.auth.add_user("root", "of root", ["root"])
        root.auth.add_role("all")
        root.auth.grant_permission("all", "readwrite", "", prefix=True)
        root.auth.add_user("app", "of the app", ["all"])
        root.auth.enable()
        limited = program("limited", TIMEOUT_S, user="app", password="of the app")
        before.append(limited.work(1))
        root.auth.revoke_role("app", "all")

        def notices(row: str) -> None:
            use = limited.uses[row]
            if (error := use.error) is not None:
                until(lambda: "permission denied" in str(error()))
            else:
                with pytest.raises(Refused, match="permission denied"):
                    use.work(2)

        while_denied = for_all(notices)
        root.auth.grant_role("app", "all")
        return Story(
            before, start_in_outage, after_outage, after_restore, while_denied, limited.work(3)
        )


@each_use
def test_a_recipe_equals_the_store_after_a_restore_and_continues(row: str, story: Story) -> None:
    for outcomes in (*story.before, *story.after_restore):
        outcomes[row].result()


@each_use
def test_a_recipe_survives_an_outage_and_a_start_during_it(row: str, story: Story) -> None:
    story.start_in_outage[row].result()
    for outcomes in story.after_outage:
        outcomes[row].result()


@each_use
def test_a_recipe_reports_a_withdrawn_permission_and_continues(row: str, story: Story) -> None:
    story.while_denied[row].result()
    story.after_denial[row].result()


# --- an async handler ---


def _of_view(make: Callable[[Client, str, Any], Any]) -> Callable[[Client, str, Any], None]:
    def give(client: Client, name: str, handler: Any) -> None:
        with make(client, f"{name}/", handler):
            client.put(f"{name}/it", "1")
            until(lambda: handler.calls)

    return give


def _after(view: Any, register: Callable[[Any], object]) -> Any:
    register(view)
    return view


def _leading(client: Client, name: str, **handlers: Any) -> None:
    with blocking.Latch(client, f"{name}/", **handlers) as view:
        view.wait()


HANDLERS: dict[str, Callable[[Client, str, Any], object]] = {
    "Live.take": _of_view(blocking.Live),
    "Config.on_change.handler": _of_view(
        lambda c, key, h: _after(blocking.Config(c, key), lambda it: it.on_change("it", h))
    ),
    "Setting.on_change.handler": _of_view(
        lambda c, key, h: _after(
            blocking.Config(c, key), lambda it: it.setting("it", int, 0).on_change(h)
        )
    ),
    "Monitor.on.handler": _of_view(
        lambda c, key, h: _after(blocking.Monitor(c, key), lambda it: it.on(h))
    ),
    "Latch.on_leading": lambda c, name, h: _leading(c, name, on_leading=h),
    "Latch.on_ended": lambda c, name, h: _leading(c, name, on_ended=h),
    "Build.follow.compute": _of_view(lambda c, key, h: blocking.Build(c, key).follow(h)),
    "Build.take_part.compute": lambda c, name, h: blocking.Build(c, name).take_part(None, h),
    "Build.follow.load": lambda c, name, h: blocking.Build(c, name).follow(into=name, load=h),
    "Build.result.load": lambda c, name, h: blocking.Build(c, name).result(into=name, load=h),
    "Build.wait.load": lambda c, name, h: blocking.Build(c, name).wait(into=name, load=h),
    "Build.take_part.load": lambda c, name, h: blocking.Build(c, name).take_part(
        None, str, into=name, load=h
    ),
    "AtomicValue.update.change": lambda c, name, h: blocking.AtomicValue(c, name).update(h),
    "View.until.holds": lambda c, name, h: blocking.Live(c, name).until(h),
    "transact.work": lambda c, name, h: blocking.transact(c, h),
    "session.on_lost": lambda c, name, h: c.session(on_lost=h),
}


@pytest.mark.parametrize("row", HANDLERS)
def test_an_async_handler_runs_or_is_refused(row: str, client: Client, name: str) -> None:
    async def handler(*arguments: object) -> str:
        calls.append(arguments)
        return "its result"

    calls = vars(handler)["calls"] = []
    try:
        HANDLERS[row](client, name, handler)
    except Misuse as error:
        assert ("async def" in str(error), calls) == (True, [])  # noqa: PT017 - either is right
    else:
        assert calls


def test_a_handler_on_the_thread_of_the_client_can_report(client: Client, name: str) -> None:
    with (
        blocking.Reporter(client, None, f"progress/{name}/") as reporter,
        blocking.Live(client, f"{name}/", lambda _: reporter.report("it", 1)),
    ):
        client.put(f"{name}/it")
        until(lambda: client.get(f"progress/{name}/it").count)
