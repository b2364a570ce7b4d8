"""What falls due in the test kit as time is moved by hand, by the chores of the real steward."""

from datetime import UTC, datetime

import pytest

from coord.errors import Misuse
from coord.workers import App, Context, State, Unique
from coord.workers.gates.conditions import Signal
from coord.workers.jobs.job import Job
from coord.workers.limits.rule import Rule
from coord.workers.pipelines.building.stages import listed, template
from coord.workers.pipelines.run import RunState
from coord.workers.pipelines.spec import Collect, Pipeline, Stage
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.testing.kit import Kit
from tests.workers.testing.conftest import Shop


def test_limits_pass_as_many_as_they_say_each_time(shop: Shop) -> None:
    with Kit(shop.app) as kit:
        kit.limits.set("queue.mail", Rule(rate=2, period_ms=60_000))
        for to in ("a", "b", "c", "d", "e"):
            shop.app.job_type("send").enqueue(to)
        kit.run()
        first = len(shop.did)
        assert 1 <= first <= 2
        assert kit.counts()[State.PARKED] == 5 - first
        kit.advance(minutes=3)
        assert shop.did == ["a", "b", "c", "d", "e"]


def test_schedules_fire_as_time_passes(shop: Shop) -> None:
    with Kit(shop.app, start="2026-03-01T08:59:30") as kit:
        job = Job("send", {"to": "everybody"})
        kit.schedules.set(Schedule("morning", job, Cron("0 9 * * *")))
        kit.run()
        assert shop.did == []
        kit.advance(seconds=30)
        assert shop.did == ["everybody"]
        kit.advance(days=2)
        assert shop.did == ["everybody"] * 3


def test_pipelines_go_through_their_stages_and_wait_for_signals(shop: Shop) -> None:
    send, add = shop.app.job_type("send"), shop.app.job_type("add")
    letters = Pipeline(
        "letters",
        (
            Stage("send", listed(send.call("ann"), send.call("bob"))),
            Stage("add", collect=Collect(("send",), template(add), "counts"), gate=Signal("go")),
        ),
    )
    with Kit(shop.app) as kit:
        made = kit.pipelines.start(letters)
        kit.run()
        assert sorted(shop.did) == ["ann", "bob"]
        kit.pipelines.signal(made, "go")
        assert kit.pipelines.wait(made).state is RunState.DONE
        assert list(kit.pipelines.results(made, "add")) == ["sent to ann; sent to bob"]


def test_jobs_of_queues_that_came_up_meanwhile_are_run(shop: Shop) -> None:
    send = shop.app.job_type("send")

    @shop.app.job
    def elsewhere(ctx: Context) -> None:
        ctx.spawn(send.options(queue="other").call("ann"))

    with Kit(shop.app) as kit:
        elsewhere.enqueue()
        kit.run()
        assert shop.did == ["ann"]


def test_unique_windows_end_as_time_passes(shop: Shop) -> None:
    once = shop.app.job_type("send").options(unique=Unique(window_ms=3_600_000, policy="keep"))
    with Kit(shop.app) as kit:
        first = once.enqueue("ann")
        first.result()
        assert once.enqueue("ann").id == first.id
        kit.advance(hours=1)
        assert once.enqueue("ann").id != first.id


def test_endings_are_forgotten_as_time_passes(shop: Shop) -> None:
    with Kit(shop.app) as kit:
        shop.app.job_type("send").options(result_ttl=60).enqueue("ann").result()
        assert len(kit.jobs()) == 1
        kit.advance(hours=1)
        assert kit.jobs() == []


def test_time_does_not_run_backwards(shop: Shop) -> None:
    with Kit(shop.app) as kit, pytest.raises(Misuse, match="backwards"):
        kit.advance(seconds=-1)


def test_a_debounced_job_runs_with_the_last_arguments_within_its_maximum_wait(shop: Shop) -> None:
    @shop.app.job(delay=5, unique=Unique(key="{a}", policy="debounce", wait_max_ms=10_000))
    def index(a: str, version: int) -> int:
        return version

    with Kit(shop.app) as kit:
        handles = []
        for version in range(5):
            handles.append(index.enqueue("album", version))
            kit.advance(seconds=4)
        kit.advance(seconds=1)
        assert [handle.result() for handle in handles] == [2, 2, 2, 4, 4]


@pytest.mark.parametrize("text", ["2026-03-01T09:00", "2026-03-01T10:00+01:00"])
def test_the_start_can_be_a_datetime(shop: Shop, text: str) -> None:
    with Kit(shop.app, start=datetime.fromisoformat(text)) as kit:
        assert kit.now_unix_ms == datetime(2026, 3, 1, 9, tzinfo=UTC).timestamp() * 1000


@pytest.mark.parametrize("start", [20260301, None])
def test_a_start_of_another_type_says_what_to_pass(shop: Shop, start) -> None:
    with pytest.raises(Misuse, match=f"start={start}: pass a datetime"):
        Kit(shop.app, start=start)


def test_time_can_pass_without_a_worker():
    app = App()
    started = []

    @app.job
    def remind() -> None:
        started.append(kit.now_unix_ms)

    with Kit(app) as kit:
        start_unix_ms = kit.now_unix_ms
        remind.enqueue()
        remind.options(delay="1h").enqueue()
        kit.advance(days=3, workers=False)
        assert started == []
        kit.run()
    assert started == [start_unix_ms + 3 * 86_400_000] * 2


def test_a_job_cannot_let_time_pass_without_a_worker():
    app = App()

    @app.job
    def wait() -> None:
        with pytest.raises(Misuse, match="a worker is running it"):
            kit.advance(hours=1, workers=False)

    with Kit(app) as kit:
        wait.enqueue().result()
