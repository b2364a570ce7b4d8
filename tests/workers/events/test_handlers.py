"""Every stored ending reaches each handler that subscribes to it, and nothing else does."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest

from coord.errors import Misuse
from coord.testing.local import in_loop
from coord.workers import App, AsyncKit, Kit, LifecycleEvent, Limit, Pipeline, Stage, State, listed
from coord.workers.events.subscription import Subscription, read_subscriptions, unsubscribe


class Shop:
    def __init__(self, *types, **options):
        self.app = App()
        self.events: list[LifecycleEvent] = []

        @self.app.job(max_attempts=2, result_ttl=0)
        def charge(fails: bool = False) -> None:
            if fails:
                raise ValueError("card declined")

        @self.app.on_event(*types, queue="alerts", **options)
        def record(event: LifecycleEvent) -> None:
            self.events.append(event)

        self.charge = charge

    @property
    def seen(self):
        return sorted((event.type, event.subject) for event in self.events)


def test_each_ending_of_a_job_is_delivered_once_although_no_result_is_kept():
    shop = Shop("*")
    with Kit(shop.app) as kit:
        done, dead, cancelled = (shop.charge.enqueue(fails) for fails in (False, True, False))
        cancelled.cancel("out of stock")
        shop.app.jobs.pause("closed")
        expired = shop.charge.options(queue="closed", expires_after=5).enqueue()
        kit.advance(minutes=1)
    assert shop.seen == [
        ("job.cancelled", cancelled.id),
        ("job.dead", dead.id),
        ("job.done", done.id),
        ("job.expired", expired.id),
    ]
    (death,) = (event for event in shop.events if event.type == "job.dead")
    assert (death.name, death.cause, death.attempt) == ("charge", "ValueError: card declined", 2)
    assert len({event.id for event in shop.events}) == 4


def test_each_ending_of_a_pipeline_is_delivered():
    shop = Shop("pipeline.*")
    with Kit(shop.app) as kit:
        done, failed, cancelled = (
            kit.pipelines.start(Pipeline("night", (Stage("a", listed(shop.charge.call(fails))),)))
            for fails in (False, True, False)
        )
        kit.pipelines.cancel(cancelled)
        kit.advance(minutes=1)
    assert shop.seen == [
        ("pipeline.cancelled", cancelled),
        ("pipeline.done", done),
        ("pipeline.failed", failed),
    ]


def test_an_event_names_the_run_of_its_job():
    shop = Shop(" Job.Done ")
    with Kit(shop.app) as kit:
        shop.app.schedule("daily", "0 10 * * *", shop.charge.call(), zone="Asia/Tokyo")
        kit.advance(hours=2)
    (event,) = shop.events
    assert (event.schedule, str(event.due)) == ("daily", "2026-01-01 10:00:00+09:00")
    assert event.time == datetime(2026, 1, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("only", "count"), [("ch*", 2), (["refund", "charge"], 2), ("refund", 0)])
def test_names_select_events(only, count):
    shop = Shop("*", only=only)
    with Kit(shop.app) as kit:
        shop.charge.enqueue()
        shop.charge.enqueue().cancel()
        kit.run()
    assert len(shop.events) == count


def test_a_failing_handler_is_retried_and_its_death_causes_no_event():
    shop = Shop("*", max_attempts=2)
    with Kit(shop.app) as kit:
        kit.fail_next("record", ConnectionError("down"), times=3)
        shop.charge.enqueue()
        kit.advance(minutes=1)
        assert (shop.seen, kit.counts("alerts")[State.DEAD]) == ([], 1)
        second = shop.charge.enqueue()
        kit.advance(minutes=1)
    assert shop.seen == [("job.done", second.id)]


def test_more_events_than_a_page_pass_a_limited_queue():
    shop = Shop("job.done")
    with Kit(shop.app) as kit:
        kit.limits.set("queue.alerts", Limit(concurrency=50))
        handles = shop.app.enqueue_many([shop.charge.call()] * 600)
        kit.advance(seconds=5)
    assert shop.seen == [("job.done", handle.id) for handle in handles]


@in_loop
async def test_nothing_is_logged_without_a_subscription_and_a_worker_subscribes_again():
    shop = Shop("job.cancelled")
    async with AsyncKit(shop.app) as kit:
        client, places = (await shop.app.store()).client, shop.app.places
        assert await unsubscribe(client, places, "record")
        assert not await unsubscribe(client, places, "record")
        await (await shop.charge.enqueue_async()).cancel()
        assert not (await client.get(places.events, prefix=True)).kvs
        await kit.run()
        assert list(await read_subscriptions(client, places)) == ["record"]


@pytest.mark.parametrize(
    ("types", "options", "message"),
    [
        ((), {}, "use '\\*' or any of job.done"),
        (("job.failed",), {}, "no event type 'job.failed'"),
        (("*",), {"delay": timedelta(hours=1)}, "cannot have the option delay"),
        (("*",), {"only": ()}, "names or patterns"),
    ],
)
def test_a_handler_that_would_miss_events_is_refused(types, options, message):
    with pytest.raises(Misuse, match=message):
        Shop(*types, **options)


def test_a_handler_takes_one_event():
    def page(number: int) -> None: ...

    with pytest.raises(Misuse, match="must take one argument"):
        App().on_event("*")(page)


def test_stored_events_and_subscriptions_of_version_1_open():
    stored = (Path(__file__).parents[2] / "golden" / "events-1.json").read_bytes()
    event, subscription = msgspec.json.decode(stored, type=tuple[LifecycleEvent, Subscription])
    declared = Shop("job.dead").app.subscriptions[0]
    assert subscription == msgspec.structs.replace(declared, priority=4)  # the default at that time
    assert str(event) == "job.dead charge (a:5), due 2026-01-01 10:00 +0900: ValueError: no"


@pytest.mark.parametrize(
    ("event", "options", "priority"),
    [("deadline.missed", {}, 9), ("job.*", {}, 9), ("job.done", {}, 4), ("*", {"priority": 2}, 2)],
)
def test_handlers_of_failures_overtake_a_backlog_by_default(event, options, priority):
    app = App()
    app.webhook("http://127.0.0.1/", event, **options)
    assert app.subscriptions[0].priority == priority
