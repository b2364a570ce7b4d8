"""Batch functions in the test kit: when a call starts, and what becomes of each of its jobs."""

import contextvars
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date
from typing import Any, NamedTuple

import attrs
import msgspec
import pytest

from coord.errors import Misuse
from coord.testing.local import in_loop
from coord.workers import (
    App,
    AsyncKit,
    Backoff,
    BadArguments,
    Compression,
    Context,
    Flow,
    ForEach,
    Gate,
    Hooks,
    Job,
    JobFailed,
    Kit,
    Limit,
    NoRetry,
    Pipeline,
    Retry,
    Signal,
    Snooze,
    Stage,
    State,
    Unique,
    current_job,
    listed,
    template,
)
from coord.workers.functions.function import JobType

STEADY = Backoff(base_ms=1000, factor=1, jitter=0)


@dataclass
class Row:
    ctx: Context
    n: int
    day: "date | None" = None

    def __post_init__(self) -> None:
        if self.n < 0:
            raise NoRetry("negative")


Work = Callable[[list[Row]], Any]


def doubled(rows: list[Row]) -> list[int]:
    return [2 * row.n for row in rows]


@attrs.define
class Table:
    """An application with one batch function of some kind, and the calls that it has had."""

    kind: str
    app: App = attrs.Factory(App)
    calls: list[list[int]] = attrs.Factory(list)

    @property
    def sizes(self) -> list[int]:
        return [len(call) for call in self.calls]

    def declare(self, work: Work = doubled, **given: Any) -> JobType[..., Any]:
        def blocking(rows: list[Row]) -> Any:
            self.calls.append([row.n for row in rows])
            return work(rows)

        async def awaited(rows: list[Row]) -> Any:
            return blocking(rows)

        def decorated(rows: list[Row]) -> Any:
            return awaited(rows)

        options: Any = {"size": 3, "wait": 5, "backoff": STEADY, "name": "put", **given}
        function: Any = {"def": blocking, "async": awaited, "decorated": decorated}[self.kind]
        job: JobType[..., Any] = self.app.batch(Row, **options)(function)
        return job


@pytest.fixture(params=["def", "async", "decorated"])
def table(request: pytest.FixtureRequest) -> Table:
    return Table(request.param)


def cause(handle: Any) -> str:
    with pytest.raises(JobFailed) as failure:
        handle.result()
    return failure.value.ending.cause


def test_a_call_starts_at_its_size_and_the_rest_after_the_wait(table: Table) -> None:
    put = table.declare()
    with Kit(table.app) as kit:
        handles = [put.enqueue(n) for n in range(4)]
        kit.run()
        assert table.calls == [[0, 1, 2]]
        kit.advance(ms=3000)
        handles.append(put.enqueue(4))
        kit.advance(ms=1999)
        assert table.calls == [[0, 1, 2]]
        kit.advance(ms=1)
        assert table.calls == [[0, 1, 2], [3, 4]]
        assert [each.result() for each in handles] == [0, 2, 4, 6, 8]
        assert [each.wait().attempt for each in handles] == [1] * 5


def test_jobs_that_wait_for_a_call_block_no_other_function(table: Table) -> None:
    put = table.declare(size=1000)
    other = table.app.job(name="other")(lambda: "ran")
    with Kit(table.app):
        table.app.enqueue_many(put.call(n) for n in range(200))
        assert other.enqueue().result() == "ran"
        assert not table.calls


def test_each_job_has_its_own_outcome(table: Table) -> None:
    firsts = [7, ValueError("odd"), Retry(after=20), Snooze(after=30), NoRetry("never")]
    waiting = dict(enumerate(firsts))
    put = table.declare(lambda rows: [waiting.pop(r.n, r.ctx.attempt) for r in rows], size=5)
    with Kit(table.app) as kit:
        done, failed, retried, snoozed, dead = (put.enqueue(n) for n in range(5))
        assert done.result() == 7
        assert cause(dead) == "never"
        kit.advance(minutes=1)
        assert table.calls == [[0, 1, 2, 3, 4], [1], [2], [3]]
        assert [each.result() for each in (failed, retried, snoozed)] == [2, 2, 1]
        assert failed.wait().history[0].cause == "ValueError: odd"


def test_an_exception_of_the_call_is_that_of_each_job(table: Table) -> None:
    put = table.declare(lambda rows: 1 / 0, max_attempts=1)
    with Kit(table.app):
        causes = {cause(each) for each in [put.enqueue(n) for n in range(3)]}
    (only,) = causes
    assert only.endswith("ZeroDivisionError: division by zero")
    assert "test_kit_batches.py" in only


@pytest.mark.parametrize("returned", [None, [1, 2], [1, 2, 3, 4], {0: 1, 1: 1, 2: 1}, "abc"])
def test_missing_or_surplus_outcomes_fail_every_job(table: Table, returned: object) -> None:
    put = table.declare(lambda rows: returned, max_attempts=1)
    with Kit(table.app):
        for handle in [put.enqueue(n) for n in range(3)]:
            assert "for 3 jobs" in cause(handle)


def test_outcomes_for_a_list_sorted_in_place_go_to_no_wrong_job(table: Table) -> None:
    def work(rows: list[Row]) -> list[int]:
        rows.sort(key=lambda row: row.n)
        return doubled(rows)

    put = table.declare(work, max_attempts=1)
    with Kit(table.app):
        for handle in [put.enqueue(n) for n in (3, 1, 2)]:
            assert "reordered" in cause(handle)


def test_a_function_may_use_up_its_list(table: Table) -> None:
    put = table.declare(lambda rows: [rows.pop(0).n for _ in range(len(rows))])
    with Kit(table.app):
        assert [each.result() for each in [put.enqueue(n) for n in (3, 1, 2)]] == [3, 1, 2]


def test_a_job_that_fails_whole_calls_does_not_kill_its_neighbours(table: Table) -> None:
    put = table.declare(lambda rows: [6 // row.n for row in rows], max_attempts=3)
    with Kit(table.app) as kit:
        poison, *others = (put.enqueue(n) for n in range(3))
        kit.advance(minutes=1)
        assert table.sizes == [3, 3, 1, 1, 1]
        assert [each.result() for each in others] == [6, 3]
        assert "ZeroDivisionError" in cause(poison)


@pytest.mark.parametrize(
    ("given", "sizes"),
    [
        ({"no_retry_for": [ZeroDivisionError]}, [3, 3, 3, 3, 1, 1, 1]),
        ({"total_limit": 4, "backoff": Backoff(base_ms=1000, jitter=0)}, [3, 1, 1, 1, 1]),
    ],
)
def test_neighbours_also_survive_where_the_job_ends_before_its_last_attempt(
    table: Table, given: dict[str, Any], sizes: list[int]
) -> None:
    put = table.declare(lambda rows: [6 // row.n for row in rows], max_attempts=9, **given)
    with Kit(table.app) as kit:
        poison, *others = (put.enqueue(n) for n in range(3))
        kit.advance(minutes=1)
        assert table.sizes == sizes
        assert [each.result() for each in others] == [6, 3]
        assert "ZeroDivisionError" in cause(poison)


def test_an_error_that_is_known_to_be_that_of_a_job_is_not_retried(table: Table) -> None:
    def work(rows: list[Row]) -> list[object]:
        if rows[0].n:
            raise NoRetry("none of them")
        return [ValueError("bad"), 1, 2]

    put = table.declare(work, no_retry_for=[ValueError])
    with Kit(table.app) as kit:
        bad, _, _, *refused = (put.enqueue(n) for n in range(6))
        kit.advance(minutes=1)
        assert table.sizes == [3, 3]
        assert list(map(cause, [bad, *refused])) == ["ValueError: bad", *["none of them"] * 3]


def test_bad_arguments_harm_only_their_job(table: Table) -> None:
    put = table.declare()
    with Kit(table.app) as kit:
        with pytest.raises(BadArguments, match="'n'"):
            put.enqueue("one")
        mistyped = table.app.handle(table.app.jobs.enqueue("default", Job("put", {"n": "one"})))
        refused, good = put.enqueue(-1), put.enqueue(1)
        assert good.result() == 2
        assert table.calls == [[1]]
        assert cause(refused) == "negative"
        kit.run()
        assert mistyped.status().state is not State.DONE


def test_a_cancelled_job_leaves_its_call(table: Table) -> None:
    put = table.declare()
    with Kit(table.app) as kit:
        first, second = put.enqueue(1), put.enqueue(2)

        @table.app.job(delay=1)
        def cancel() -> None:  # a job, because the kit's worker holds jobs only while it runs
            first.cancel()

        cancel.enqueue()
        kit.advance(seconds=5)
        assert (first.status().state, second.result()) == (State.CANCELLED, 4)
        assert table.calls == [[2]]


def test_no_call_starts_in_a_queue_that_was_paused_during_its_wait() -> None:
    table = Table("def")
    put = table.declare(queue="rows")

    @table.app.job(delay=1)
    def pause() -> None:
        table.app.jobs.pause("rows")

    with Kit(table.app) as kit:
        handles = [put.enqueue(1), put.enqueue(2)]
        pause.enqueue()
        kit.advance(minutes=1)
        assert not table.calls
        table.app.jobs.resume("rows")
        assert [each.wait().attempt for each in handles] == [1, 1]
        assert table.calls == [[1, 2]]


def test_a_worker_gathers_a_bounded_amount(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.workers.worker.running.pending_batches.OPEN_BYTES_MAX", 25_000)
    table = Table("def")
    put = table.declare()
    with Kit(table.app) as kit:
        for n in range(4):  # each waits for a call of its own
            put.options(hard_limit=(60_000 + n) / 1000, headers={"pad": "x" * 7000}).enqueue(n)
        kit.run()
        assert table.calls == [[0]]


def test_a_unique_key_is_taken_while_its_job_waits_for_a_call(table: Table) -> None:
    put = table.declare(unique=Unique(policy="keep"))
    ids: list[str] = []

    @table.app.job(delay=1)
    def again() -> None:
        ids.append(put.enqueue(1).id)

    with Kit(table.app) as kit:
        first = put.enqueue(1)
        again.enqueue()
        kit.advance(minutes=1)
        assert (ids, table.calls) == ([first.id], [[1]])


def test_jobs_of_one_order_key_never_share_a_call(table: Table) -> None:
    fails = {0}

    def work(rows: list[Row]) -> list[object]:
        found: list[object] = [ValueError() if row.n in fails else None for row in rows]
        fails.clear()
        return found

    put = table.declare(work, size=10)
    with Kit(table.app) as kit:
        table.app.enqueue_many(put.options(order=f"key{n % 3}").call(n) for n in range(9))
        kit.advance(minutes=1)
        assert kit.counts()[State.DONE] == 9
    assert table.calls[0] == [0, 1, 2]
    assert all(len({n % 3 for n in call}) == len(call) for call in table.calls)
    assert [n for call in table.calls for n in call if n % 3 == 0] == [0, 0, 3, 6]


@pytest.mark.parametrize("wait_ms", [0, 500])
def test_retries_that_pass_a_closed_gate_share_a_call(wait_ms: int) -> None:
    table = Table("def")

    def work(rows: list[Row]) -> list[object]:
        return [ValueError() if row.ctx.attempt == 1 else None for row in rows]

    put = table.declare(work, size=500, wait=wait_ms / 1000, queue="rows", max_attempts=5)
    with Kit(table.app) as kit:
        kit.gates.set(Gate("full", Signal("go"), queue="rows", rearm="empty"))
        table.app.enqueue_many(put.call(n) for n in range(100))
        kit.gates.signal("full", "go")
        kit.advance(ms=600)
        assert not kit.gates.explain("full").state.is_open
        put.enqueue(100)
        kit.advance(minutes=1)
        assert table.sizes == [100, 100]
        assert kit.counts()[State.DONE] == 100


def test_a_stopped_pipeline_takes_only_its_jobs_out_of_a_call() -> None:
    table = Table("def")
    put = table.declare(size=10)

    @table.app.job(delay=1)
    def stop() -> None:
        table.app.pipelines.cancel(pipeline)

    with Kit(table.app) as kit:
        stage = Stage("put", jobs=listed(put.call(1), put.call(2)))
        pipeline = kit.pipelines.start(Pipeline("load", (stage,)))
        put.enqueue(3)
        stop.enqueue()
        kit.advance(minutes=1)
        assert table.calls == [[3]]
        assert kit.counts()[State.CANCELLED] == 2


def test_a_job_does_not_expire_because_it_waits_for_a_call(table: Table) -> None:
    put = table.declare()
    with Kit(table.app) as kit:
        handle = put.options(expires_after=2).enqueue(1)
        kit.advance(seconds=3)
        assert handle.result() == 2


def test_jobs_with_other_time_limits_share_no_call(table: Table) -> None:
    put = table.declare()
    with Kit(table.app) as kit:
        for n in range(4):
            put.options(hard_limit=60 * (n % 2)).enqueue(n)
        kit.advance(seconds=5)
        assert sorted(table.calls) == [[0, 2], [1, 3]]


def test_jobs_released_together_by_a_gate_share_one_call() -> None:
    table = Table("def")
    put = table.declare(size=500, queue="rows")
    with Kit(table.app) as kit:
        kit.gates.set(Gate("night", Signal("go"), queue="rows"))
        table.app.enqueue_many(put.call(n) for n in range(300))
        kit.advance(hours=1)
        kit.gates.signal("night", "go")
        kit.run()
        assert table.sizes == [300]


@pytest.mark.parametrize("rule", [Limit(concurrency=4), Limit(rate=4, burst=4)])
def test_a_call_does_not_wait_for_more_than_its_limit_admits(rule: Limit) -> None:
    table = Table("def")
    put = table.declare(size=100, wait=60, limits=("db",))
    with Kit(table.app) as kit:
        kit.limits.set("db", rule)
        table.app.enqueue_many(put.call(n) for n in range(12))
        kit.advance(seconds=10)
        assert table.sizes == [4, 4, 4]


def test_a_limit_for_each_tenant_does_not_keep_tenants_apart() -> None:
    table = Table("def")
    put = table.declare(limits=("tenant.{n}",))
    with Kit(table.app) as kit:
        kit.limits.set("tenant.*", Limit(concurrency=1))
        for n in range(3):
            put.enqueue(n)
            kit.advance(seconds=1)
        assert table.calls == [[0, 1, 2]]


def test_the_jobs_of_a_stage_share_calls() -> None:
    table = Table("def")
    put = table.declare(size=100)
    scan = table.app.job(name="scan")(lambda: list(range(250)))
    stages = (
        Stage("scan", jobs=listed(scan.call())),
        Stage("put", after=("scan",), for_each=ForEach("scan", template(put), "n")),
    )
    with Kit(table.app) as kit:
        kit.pipelines.start(Pipeline("load", stages))
        kit.advance(seconds=5)
        assert table.sizes == [100, 100, 50]
        assert kit.counts()[State.DONE] == 251


def test_only_jobs_that_succeed_spawn(table: Table) -> None:
    told: list[int] = []

    @table.app.job
    def tell(n: int) -> None:
        told.append(n)

    def work(rows: list[Row]) -> list[object]:
        whole = current_job()
        assert whole is not None
        with pytest.raises(Misuse, match="belongs to one job"):
            whole.spawn(tell.call(9))
        for row in rows:
            row.ctx.spawn(tell.call(row.n))
        return [None, NoRetry(), None]

    put = table.declare(work)
    with Kit(table.app) as kit:
        table.app.enqueue_many(put.call(n) for n in range(3))
        kit.run()
    assert sorted(told) == [0, 2]


def test_hooks_see_each_job_with_its_outcome_and_variables(table: Table) -> None:
    here: contextvars.ContextVar[str] = contextvars.ContextVar("here")
    seen: list[tuple[str, str]] = []

    class Noting(Hooks):
        @contextmanager
        def around_run(self, context: Context) -> Iterator[None]:
            token = here.set(context.id)
            try:
                yield
            finally:
                assert here.get() == context.id
                here.reset(token)

        def after_end(self, context: Context, error: BaseException | None) -> None:
            seen.append((context.id, repr(error)))

    table.app.add_hooks(Noting())
    put = table.declare(lambda rows: [here.get(), NoRetry("no"), 0])
    with Kit(table.app):
        one, two, three = (put.enqueue(n) for n in range(3))
        assert one.result() == one.id
    assert seen == [(three.id, "None"), (two.id, "NoRetry('no')"), (one.id, "None")]


def test_codecs_apply_to_each_job(table: Table) -> None:
    table.app = App(codecs=[Compression()])
    put = table.declare(lambda rows: [str(row.day) * 5000 for row in rows], size=2)
    with Kit(table.app):
        handles = [put.enqueue(n, date(2026, 1, n)) for n in (1, 2)]
        assert [each.result() for each in handles] == ["2026-01-01" * 5000, "2026-01-02" * 5000]


def test_the_kit_fails_one_job_and_stops_a_whole_call(table: Table) -> None:
    def work(rows: list[Row]) -> list[object]:
        positions = [row.ctx.position for row in rows]
        for row in rows:
            row.ctx.checkpoint("seen")
        return positions

    put = table.declare(work)
    with Kit(table.app) as kit:
        kit.stop_next("put")
        handles = [put.enqueue(n) for n in range(3)]
        assert [each.result() for each in handles] == ["seen", None, None]
        assert [each.wait().attempt for each in handles] == [1, 1, 1]
        kit.fail_next("put", NoRetry("told to"))
        first, *_ = (put.enqueue(n) for n in range(3))
        assert cause(first) == "told to"
        assert table.calls[-1] == [1, 2]


class Point(NamedTuple):
    x: int
    day: "date"


class Struct(msgspec.Struct):
    x: int
    day: "date"


@attrs.frozen
class Frozen:
    x: int
    day: "date"


def made(x: int, day: date) -> Point:
    return Point(x, day)


@pytest.mark.parametrize("item", [Point, Struct, Frozen, made])
def test_arguments_and_results_have_their_types(item: Callable[..., Any]) -> None:
    app = App()

    @app.batch(item, size=1, wait=0)
    def later(ctx: Context, items: list[Any]) -> list[date | Exception]:
        assert ctx.name == "later"
        return [each.day.replace(day=each.x) for each in items]

    with Kit(app):
        found: date = later.enqueue(9, day=date(2026, 1, 1)).result()
    assert found == date(2026, 1, 9)


@in_loop
async def test_a_function_without_results_succeeds_for_all() -> None:
    app, got = App(), []

    @app.batch(Point, size=2, wait=1)
    async def note(points: list[Point]) -> None:
        got.append([each.x for each in points])

    async with AsyncKit(app) as kit:
        handles = [await note.enqueue_async(x, date(2026, 1, 1)) for x in range(3)]
        await kit.advance(seconds=1)
        assert [(await each.wait()).state for each in handles] == [State.DONE] * 3
    assert got == [[0, 1], [2]]


def durable(flow: Flow, rows: list[Row]) -> None: ...
def two_lists(rows: list[Row], more: list[Row]) -> None: ...
def durable_item(flow: Flow, n: int) -> None: ...


@pytest.mark.parametrize(
    ("item", "function", "options", "said"),
    [
        (Row, durable, {}, "durable"),
        (durable_item, doubled, {}, "durable"),
        (Row, two_lists, {}, "one list"),
        (Row, lambda: None, {"name": "none"}, "one list"),
        (int, doubled, {}, "dataclass"),
        (Row, doubled, {"size": 0}, "size"),
        (Row, doubled, {"size": 10_001}, "size"),
        (Row, doubled, {"wait": -1}, "wait -1s"),
        (Row, doubled, {"version": 2}, "version"),
        (Row, doubled, {"order": "all"}, "order key"),
        (Row, doubled, {"run_in": "loop"}, "block"),
    ],
)
def test_invalid_batch_options_are_rejected_at_declaration(
    item: Any, function: Any, options: dict[str, Any], said: str
) -> None:
    with pytest.raises(Misuse, match=said):
        App().batch(item, **{"size": 2, "wait": 0, **options})(function)


def test_a_backlog_under_a_rate_runs_in_full_calls_at_the_full_rate():
    app, sizes = App(), []

    def row(number: int) -> int:
        return number

    @app.batch(row, size=10, wait=2, limits=("db",))
    def insert(numbers: list[int]) -> None:
        sizes.append(len(numbers))

    with Kit(app) as kit:
        app.limits.set("db", Limit(rate=10, burst=10))
        app.enqueue_many(insert.call(number) for number in range(80))
        kit.advance(seconds=7)
        assert sizes == [10] * 8


@pytest.mark.parametrize("is_keyword_only", [False, True])
def test_a_caller_who_passes_an_item_is_told_to_pass_its_fields(is_keyword_only):
    app = App()

    @dataclass(kw_only=is_keyword_only)
    class Scan:
        document: int
        page: int

    @app.batch(Scan, size=2, wait="1s")
    def read(scans: list[Scan]) -> None: ...

    with pytest.raises(BadArguments, match="pass the fields of Scan instead of an instance"):
        read.call(Scan(document=1, page=2))
