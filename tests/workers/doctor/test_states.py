"""One table of broken states and of healthy installations that look broken.

Each row is a generator. It makes its state, and yields the problems that doctor, console and
metrics must all name. A broken one then mends the state, and yields none.

Builds that hang or fail are in test_builds.py. Members have metrics and alerts of their own, which
tests/house/test_alerts.py checks.
"""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import msgspec
import pytest
from attrs import evolve

from coord.celery.keys import Keys, space_prefix
from coord.celery.stored_message import StoredMessage, encode_message
from coord.doctor.finding import Severity, Subject, warning
from coord.doctor.members import Member
from coord.monitoring.metrics import read_metrics
from coord.protocol.requests import BackupStatus, MachineStatus
from coord.recipes import Build
from coord.recipes.parts.line import lease_name
from coord.version import VERSION
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    AsyncKit,
    Backoff,
    Context,
    Flow,
    Gate,
    GateStore,
    Job,
    Kit,
    LifecycleEvent,
    Limit,
    LimitStore,
    Pipeline,
    ProblemStore,
    QueueSize,
    Quota,
    QuotaStore,
    Schedule,
    Signal,
    Snooze,
    Stage,
    State,
    Waited,
    listed,
)
from coord.workers.codecs.codec import StorageUnavailable
from coord.workers.doctor import declared_waits
from coord.workers.doctor.acknowledgements import Acknowledgement
from coord.workers.doctor.facts import find_facts
from coord.workers.doctor.findings import findings
from coord.workers.doctor.relays import RelayReport, expect_reports, write_report
from coord.workers.events.subscription import Subscription, subscribe_ops
from coord.workers.flows.replay import run
from coord.workers.flows.values import Values
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters, encode_functions
from coord.workers.jobs.job import Attempt
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from coord.workers.overview.reader import read_overview
from coord.workers.schedules.schedule import CatchUp, Cron
from coord.workers.testing.kit_flows import NotDeterministic
from coord.workers.timetable.times import parse_time
from coord.workers.worker_registry import CurrentJob, WorkerEntry
from simulation.jobs.harness.hand_worker import HandWorker
from simulation.jobs.harness.samples import status

pytest.importorskip("starlette")
MINUTE_MS, HOUR_MS, DAY_MS = 60_000, 3_600_000, 86_400_000
STUBBORN: dict[str, Any] = {"max_attempts": 1000, "backoff": Backoff(base=600, max=600)}
STATES: list[Any] = []


class Shop:
    """An application in the test kit, whose time begins at 08:00."""

    def __init__(self):
        self.app = app = App()
        self.is_down, self.is_busy, self.takes_s = False, False, 7200
        self.queues: tuple[str, ...] | None = ("*",)  # of the worker that lives; None for no worker
        self.running: tuple[CurrentJob, ...] = ()
        self.entry: dict[str, Any] = {}  # what else it says of itself
        self.members: tuple[Member, ...] = ()
        self.parameters: dict[str, Parameters] = {}  # of its functions; by default any

        def provider() -> None:
            if self.is_down:
                raise ConnectionError("refused")

        def duration() -> int:
            return self.takes_s

        @app.job(queue="mail", max_attempts=1)
        async def send(number: int = 0) -> None:
            provider()

        @app.job(queue="mail", **STUBBORN)
        def charge(flow: Flow) -> None:
            flow.step(provider)

        @app.job(queue="mail")
        def load(flow: Flow) -> None:
            flow.sleep(seconds=flow.step(duration))

        @app.job(queue="mail")
        async def call(after: int, limit: str | None = None) -> None:
            if self.is_down or self.is_busy:
                raise Snooze(after=after, pause=limit or "")

        @app.job(queue="mail")
        def buggy(flow: Flow) -> None:
            if self.is_down:
                raise NameError("shipp")

        @app.on_event("job.cancelled", queue="pager", **STUBBORN)
        async def page(event: LifecycleEvent) -> None:
            provider()

        self.send, self.charge, self.load, self.call = send, charge, load, call
        self.buggy = buggy
        self.kit = AsyncKit(app, start="2026-01-07T08:00")

    @property
    def store(self):
        return self.kit.store

    def of(self, kind):
        return kind(self.store.client, self.store.places, self.store.job_space.timer)

    def wait(self, **time):
        """Let time pass in which nothing runs."""
        self.store.job_space.timer.advance(timedelta(**time) // timedelta(milliseconds=1))

    async def enqueue(self, count=1, queue="mail", priority=4, **fields):
        fields = {"created_unix_ms": self.kit.now_unix_ms, "attempts_max": 1} | fields
        job = Job("send", **fields)
        return [await self.store.enqueue(queue, job, priority=priority) for _ in range(count)]

    async def plan(self, job="send", line="0 9 * * *", **settings):
        await self.kit.schedules.set(Schedule("morning", Job(job), Cron(line), "mail", **settings))

    async def hang(self, **fields):
        """Let a job start, and stay; return the function that ends it."""
        (job,) = await self.enqueue(**fields)
        worker = HandWorker(self.store.client, (await self.store.client.grant(ttl=10**7)).lease)
        (held,) = await worker.take("mail")
        self.running = (CurrentJob(str(job), "send", 1, self.kit.now_unix_ms),)

        async def end():
            self.running = ()
            await worker.complete(held)
            await self.kit.run()

        return end

    async def problems(self):
        """Return what is wrong while the worker lives, after checking that all three agree."""
        from coord.workers.console.console import Console
        from coord.workers.console.needs import find_needs

        client, at = self.store.client, self.store.places
        lease = (await client.grant(ttl=60)).lease
        if self.queues is not None:
            known = KnownFunctions(
                functions=dict.fromkeys(self.app.names, Parameters(extra=True)) | self.parameters
            )
            entry = WorkerEntry(
                "w", "box", 1, VERSION, (), 1, jobs=self.running, functions=known.hash,
                queue_patterns=self.queues, **self.entry,
            )  # fmt: skip
            await client.put(at.workers + b"w", msgspec.json.encode(entry), lease=lease)
            await client.put(at.functions_of(known.hash, "w"), encode_functions(known), lease=lease)
            await client.put(at.steward + lease_name(lease), "w", lease=lease)
            await client.txn(success=announcing(at, "w", lease))
        every = findings(evolve(await find_facts(self.store), members=self.members))
        self.found = [each for each in every if each.severity is not Severity.NOTE]
        overview = evolve(await read_overview(self.store), members=self.members)
        needs = await find_needs(Console.of(self.store), overview)
        self.needs = [each for each in needs if each.severity in ("error", "warning")]
        families = read_metrics(OF_ALL_JOBS, await count_jobs(self.store))
        self.samples = [sample for family in families for sample in family.samples]
        await client.revoke(lease)
        shown = {(seen.about, seen.problem) for each in self.needs for seen in each.problems}
        assert shown == {(each.about, each.problem) for each in self.found if each.problem}
        series = [each.labels for each in self.samples if each.name == "coord_problems"]
        named = {(it.subject.kind, it.problem or "other") for it in self.found}
        assert {each.kind for each in self.needs} - {"others"} == {kind for kind, _ in named}
        # Members have metrics of their own; see the outages in tests/house/test_alerts.py.
        of_jobs = {each for each in named if each[0] not in ("member", "cluster", "backup")}
        assert {(each["kind"], each["problem"]) for each in series} == of_jobs
        return sorted(f"{kind} {problem}" for kind, problem in named)

    def says(self, *parts):
        texts = [each.text for each in self.found]
        assert any(all(part in text for part in parts) for text in texts), texts

    async def acknowledge(self):
        await ProblemStore(self.store).acknowledge(self.found)


def state(row):
    STATES.append(row)


# --- work that stands still -----------------------------------------------------------------------


@state
async def no_worker_lives(shop):
    await shop.enqueue()
    await shop.plan(line="5 8 * * *")
    shop.queues = None
    shop.wait(minutes=20)
    yield "queue waiting", "schedule late", "steward other"
    assert [(it.about, it.cause) for it in shop.found if "queue" not in it.about] == [
        ("steward", ""),
        ("schedule morning", "steward"),
    ]
    shop.says("no live worker", "to fix: coord worker start -Q mail")
    await shop.kit.run()
    yield ()


@state
async def a_queue_has_never_had_a_worker(shop):
    shop.queues = ("default",)
    await shop.enqueue()
    yield ("queue waiting",)
    await shop.kit.run()
    yield ()


@state
async def a_released_batch_has_no_worker(shop):
    await shop.enqueue()
    await shop.kit.run()
    await shop.of(GateStore).set(Gate("batch", QueueSize("mail", 2), "mail", "empty"))
    await shop.of(LimitStore).set("slow", Limit(rate=1, period=600))
    await shop.enqueue(3, limits=("slow",))
    await shop.kit.run()
    shop.queues = ("default",)
    yield ()
    shop.wait(minutes=20)
    yield ("queue waiting",)
    await shop.kit.advance(hours=1)
    yield ()


@state
async def no_worker_knows_the_function(shop):
    job = await shop.store.enqueue("mail", Job("gone", created_unix_ms=shop.kit.now_unix_ms))
    await shop.kit.advance(minutes=5)
    yield ()  # a deployment may bring it
    await shop.kit.advance(minutes=6)
    yield ("queue unrunnable",)
    await shop.store.cancel(job)
    await shop.kit.run()
    yield ()


@state
async def every_worker_refuses_the_arguments(shop):
    shop.parameters["send"] = shop.app._find("send").parameters
    refused = Job("send", {"number": "seven"}, created_unix_ms=shop.kit.now_unix_ms, checked=True)
    job = await shop.store.enqueue("mail", refused)
    await shop.kit.advance(seconds=1)
    yield ("queue unrunnable",)
    assert "argument 'number': Expected `int`, got `str`" in str(shop.found)
    await shop.store.cancel(job)
    await shop.kit.run()
    yield ()


@state
async def a_schedule_and_a_handler_could_not_run(shop):
    await shop.plan("gone")
    gone = Subscription(("job.dead",), ("*",), Job("gone"), "event", "mail", 4)
    await shop.store.client.txn(success=subscribe_ops(shop.store.places, gone))
    yield "handler unrunnable", "schedule unrunnable"
    await shop.plan()
    await shop.store.client.delete(shop.store.places.subscriptions, prefix=True)
    yield ()


@state
async def work_piles_up_behind_a_pause(shop):
    await shop.store.pause("mail", "s3cret")
    await shop.kit.advance(days=60)
    await shop.enqueue()
    await shop.kit.advance(minutes=30)
    yield ()
    await shop.kit.advance(hours=1)
    yield ("queue waiting",)
    shop.says("closed by pause; to fix: coord queue resume mail")
    known = msgspec.json.encode(Acknowledgement("ann", shop.kit.now_unix_ms + DAY_MS))
    await shop.store.client.put(shop.store.places.acknowledgements + b"queue/mail/paused", known)
    seen = shop.found
    yield ()  # as 0.6.0 has acknowledged it
    await ProblemStore(shop.store).withdraw(seen)
    yield ("queue waiting",)
    await shop.store.resume("mail")
    await shop.kit.run()
    yield ()


@state
async def a_backlog_grows_behind_a_limit(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=6, period=3600))
    for _ in range(16):
        await shop.enqueue(3, limits=("provider",))
        await shop.kit.advance(minutes=15)
    yield ("queue waiting",)
    shop.says("added per hour", "to fix: coord limit set provider --rate N --per 3600")
    await shop.of(LimitStore).remove("provider")
    await shop.kit.run()
    yield ()


@state
async def each_daily_bulk_exceeds_a_rate(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=6, period=86_400))
    for _ in range(4):
        await shop.enqueue(12, limits=("provider",))
        await shop.kit.advance(days=1)
    await shop.enqueue(12, limits=("provider",))
    yield ("queue waiting",)
    await shop.of(LimitStore).remove("provider")
    await shop.kit.run()
    yield ()


@state
async def a_limit_is_paused_while_other_jobs_pass(shop):
    pause = shop.store.places.pauses("provider") + b"1"
    await shop.of(LimitStore).set("provider", Limit(concurrency=1))
    await shop.store.client.put(pause, "")
    await shop.enqueue(limits=("provider",))
    for _ in range(6):
        await shop.kit.advance(minutes=5)
        await shop.enqueue(3)
    await shop.kit.run()
    yield ("queue waiting",)
    shop.says("is paused by a job", "see coord job show")
    await shop.store.client.delete(pause)
    await shop.kit.run()
    yield ()


@state
async def the_first_jobs_snooze_in_turn_and_pause_their_limit(shop):
    shop.is_down = True
    await shop.of(LimitStore).set("provider", Limit(concurrency=1))
    for _ in range(6):
        await shop.call.options(limits=["provider"]).enqueue_async(300, "provider")
    await shop.kit.advance(minutes=31)
    yield ("queue waiting",)
    shop.says("the oldest for 31 min")
    shop.is_down = False
    await shop.kit.advance(minutes=10)
    yield ()


@state
async def an_order_key_waits_behind_a_delayed_job(shop):
    due_unix_ms = shop.kit.now_unix_ms + 30 * DAY_MS
    (first,) = await shop.enqueue(limits=("@order.a",), due_unix_ms=due_unix_ms)
    await shop.enqueue(limits=("@order.a",))
    await shop.kit.advance(hours=2)
    yield ("queue waiting",)
    shop.says(f"the first, {first}, is later")
    await shop.store.cancel(first)
    await shop.kit.run()
    yield ()


@state
async def a_declared_wait_hides_no_other_key(shop):
    await shop.enqueue(limits=("@order.a",), due_unix_ms=shop.kit.now_unix_ms + 3 * DAY_MS)
    await shop.enqueue(120, limits=("@order.a",))
    shop.is_down = True
    first, _ = await shop.enqueue(2, limits=("@order.b",))
    await shop.kit.advance(hours=2)
    yield "queue dead", "queue waiting"
    shop.says(f"to fix: coord job retry {first}")
    shop.is_down = False
    await shop.store.replay(first)
    await shop.kit.advance(hours=2)
    yield ()


@state
async def work_piles_up_behind_a_declared_wait(shop):
    await shop.enqueue(limits=("@order.a",), due_unix_ms=shop.kit.now_unix_ms + DAY_MS)
    await shop.enqueue(3, limits=("@order.a",))
    await shop.kit.advance(hours=2)
    with mock.patch.object(declared_waits, "PILE_JOBS", 3):
        yield ("queue waiting",)
    yield ()


@state
async def a_dead_job_blocks_its_order_key(shop):
    shop.is_down = True
    first, _ = await shop.enqueue(2, limits=("@order.a",))
    await shop.kit.advance(hours=2)
    yield "queue dead", "queue waiting"
    shop.says(f"to fix: coord job retry {first}")
    shop.is_down = False
    await shop.store.replay(first)
    await shop.kit.run()
    yield ()


@state
async def two_applications_declare_the_same_name(shop):
    async def start_other_worker(name, queue, application="app.service", names=()):
        client, places = shop.store.client, shop.store.places
        parameters = Parameters(options=f'{{"queue":"{queue}"}}', applications=names)
        known = KnownFunctions(functions={name: parameters})
        entry = WorkerEntry(
            "other", "box", 2, VERSION, (queue,), 1, functions=known.hash, _application=application
        )
        await client.put(places.workers + b"other", msgspec.json.encode(entry))
        await client.put(places.functions_of(known.hash, "other"), encode_functions(known))

    shop.entry = {"_application": "app.shop"}
    shop.queues = ("mail",)
    shop.parameters["send"] = Parameters(options='{"queue":"mail"}')
    await start_other_worker("send", "mail")
    yield ("workers shared_names",)
    shop.says("the applications app.service and app.shop both declare send,")
    await start_other_worker("track", "mail")
    yield ()
    await start_other_worker("send", "mail", "app.shop")  # another release
    yield ()
    await start_other_worker("send", "service")
    yield ()
    shop.queues = ("*",)
    yield ("workers shared_names",)
    shop.queues = ("mail",)
    yield ()
    await start_other_worker("send", "mail", names=("service",))
    yield ("workers shared_names",)
    shop.parameters["send"] = Parameters(options='{"queue":"mail"}', applications=("shop",))
    yield ()


async def _outage(shop, start):
    shop.is_down = True
    await start()
    await shop.kit.advance(minutes=5)
    yield ()
    await shop.kit.advance(minutes=50)
    yield ("queue waiting",)
    shop.says("kept failing")
    shop.is_down = False
    await shop.kit.advance(hours=1)
    yield ()


@state
def every_attempt_fails(shop):
    return _outage(shop, lambda: shop.enqueue(attempts_max=1000))


@state
async def a_job_without_options_is_reported_at_its_fifth_failure(shop):
    @shop.app.job(queue="mail")
    async def notify(is_lucky: bool) -> None:
        if shop.is_down and not is_lucky:
            raise ConnectionError("refused")

    shop.is_down = True
    await notify.enqueue_async(False)
    await shop.kit.advance(seconds=10)
    yield ()
    await notify.enqueue_async(True)  # the success of another job does not hide it
    await shop.kit.advance(seconds=6)
    yield ("queue waiting",)
    shop.says("1 job of notify has kept failing")
    shop.is_down = False
    await shop.kit.advance(minutes=1)
    yield ()


@state
async def a_busy_function_is_reported_ten_minutes_into_its_outage(shop):
    await shop.enqueue(50)
    await shop.kit.advance(minutes=3)
    shop.is_down = True
    for minute in range(10):
        if minute == 9:
            yield ()
        await shop.enqueue(attempts_max=1000, backoff=Backoff(base=170, max=170, jitter=0))
        await shop.load.enqueue_async()
        shop.takes_s = 1  # another function of the queue keeps succeeding
        await shop.kit.advance(minutes=1)
    yield ("queue waiting",)
    shop.says("10 jobs of send have kept failing for 10 min")
    shop.is_down = False
    await shop.kit.advance(minutes=3)
    yield ()


@state
async def an_acknowledgement_hides_neither_another_function_nor_a_full_outage(shop):
    shop.is_down = True
    send = shop.send.options(**STUBBORN).enqueue_async
    for start, words in (
        (send, "1 job of send"),
        (shop.charge.enqueue_async, "charge"),
        (send, "2 jobs"),
    ):
        await start()
        await shop.kit.advance(minutes=21)
        yield ("queue waiting",)
        shop.says(words)
        await shop.acknowledge()
        yield ()
    await ProblemStore(shop.store).withdraw(
        [warning(Subject("queue", "mail"), "").named("waiting")]
    )
    yield ("queue waiting",)
    known = msgspec.json.encode(Acknowledgement("ann", shop.kit.now_unix_ms + DAY_MS))
    await shop.store.client.put(shop.store.places.acknowledgements + b"queue/mail/waiting", known)
    yield ()  # as 0.7.0 has acknowledged it


@state
async def a_prompt_function_is_starved_between_two_bulks(shop):
    await shop.of(LimitStore).set("queue.mail", Limit(rate=1, period=60))
    await shop.call.enqueue_async(0)
    await shop.kit.run()
    for expected in (("queue waiting",), ()):  # the second time, such a wait is usual for it
        await shop.enqueue(15)
        await shop.call.enqueue_async(0)
        await shop.enqueue(35 if expected else 0)
        await shop.kit.advance(minutes=12)
        yield expected
        assert [finding.scope for finding in shop.found] == ["call/waiting"] * len(expected)
        await shop.kit.advance(hours=1)
        yield ()


@state
async def each_run_of_a_schedule_is_cancelled_by_the_next(shop):
    await shop.app.schedule_async("load", "0 * * * *", shop.load.call(), overlap="cancel_old")
    await shop.kit.advance(hours=3, minutes=5)
    yield ()
    await shop.kit.advance(hours=1)
    yield ("schedule failing",)
    shop.says("3 cancelled")
    shop.takes_s = 1
    await shop.kit.advance(hours=1)
    yield ()


@state
def a_durable_step_keeps_failing(shop):
    return _outage(shop, shop.charge.enqueue_async)


@state
async def a_durable_function_cannot_read_its_stored_result(shop):
    await shop.load.enqueue_async()
    await shop.kit.run()
    down = mock.patch.object(
        Values, "decode", side_effect=StorageUnavailable("it answers with 500")
    )
    with down, mock.patch.object(run, "STORAGE_AGAIN_MS", 4 * MINUTE_MS):
        for expected in ((), ("queue waiting",)):
            with suppress(NotDeterministic):  # the kit's word for any fault of a replay
                await shop.kit.advance(minutes=125 if not expected else 10)
            yield expected
    shop.says("of load has kept failing")
    await shop.kit.advance(minutes=5)
    yield ()


@state
def an_event_handler_keeps_failing(shop):
    async def cancel():
        await shop.store.cancel(*await shop.enqueue())

    return _outage(shop, cancel)


@state
async def a_job_snoozes_for_ever_behind_many_reminders(shop):
    shop.is_down = True
    await shop.enqueue(40, due_unix_ms=shop.kit.now_unix_ms + 30 * DAY_MS)
    await shop.call.enqueue_async(7000)
    await shop.kit.advance(hours=71)
    yield ()  # it may be waiting for the end of a weekend
    await shop.kit.advance(hours=3)
    yield ("queue waiting",)
    shop.says("of call has kept snoozing")
    shop.is_down = False
    await shop.kit.advance(hours=2)
    yield ()


@state
async def a_job_hangs_in_the_only_slot(shop):
    end = await shop.hang()
    await shop.enqueue(3)
    shop.wait(minutes=50)
    yield ()
    shop.wait(minutes=20)
    yield ("queue waiting",)
    shop.says(f"to fix: coord job cancel {shop.running[0].id}")
    await end()
    yield ()


@state
async def a_job_outlasts_its_declared_time(shop):
    end = await shop.hang(hard_limit_ms=3 * DAY_MS)
    shop.wait(days=2)
    yield ()
    shop.wait(days=2)
    yield ("queue waiting",)
    await end()
    yield ()


async def _slow_schedule(shop, problem, **settings):
    await shop.app.schedule_async("load", "0 * * * *", shop.load.call(), **settings)
    await shop.kit.advance(hours=9, minutes=50)
    yield (f"schedule {problem}",)
    shop.takes_s = 1
    await shop.kit.advance(hours=12)
    yield ()


@state
def a_schedule_falls_behind(shop):
    return _slow_schedule(shop, "late", overlap="queue_all")


@state
def a_schedule_always_skips(shop):
    shop.takes_s = 12 * 3600
    return _slow_schedule(shop, "skipping", overlap="skip")


@state
def a_run_blocks_the_merged_times_after_it(shop):
    shop.takes_s = 12 * 3600
    return _slow_schedule(shop, "late")


@state
async def a_batch_never_fills(shop):
    both = AllOf((QueueSize("mail", 100), Waited("mail", duration=300)))
    await shop.of(GateStore).set(Gate("batch", both, "mail", "empty"))
    await shop.enqueue(3)
    await shop.kit.advance(days=2)
    yield ("gate stalled",)
    await shop.enqueue(97)
    await shop.kit.run()
    yield ()


@state
async def a_stage_waits_for_a_day(shop):
    stage = Stage("all", listed(shop.send.call()), gate=Signal("go"))
    pipeline = await shop.kit.pipelines.start(Pipeline("etl", (stage,)))
    await shop.kit.advance(hours=25)
    yield ("pipeline stalled",)
    await shop.kit.pipelines.signal(pipeline, "go")
    await shop.kit.run()
    yield ()


@state
async def a_queue_of_celery_has_no_worker(shop):
    keys, now = Keys(space_prefix("my shop")), shop.kit.now_unix_ms
    head = '{"headers": {"eta": "2026-01-07T09:00:00+00:00"}}'
    message = encode_message(StoredMessage(head, b"", sent_unix_ms=now))
    await shop.store.client.put(keys.ready("in/voices") + b"91", message)
    shop.wait(minutes=65)
    yield ()
    shop.wait(minutes=10)
    yield ("celery waiting",)
    assert shop.found[0].about == "celery my shop/in/voices"
    await shop.store.client.put(keys.unacked(b"c", "in/voices") + b"90", message)
    yield ()


@state
async def the_beat_of_celery_has_stopped(shop):
    await shop.plan(line="5 8 * * *")  # its entries are schedules, and it is their only worker
    shop.queues = None
    shop.wait(minutes=20)
    yield "schedule late", "steward other"
    await shop.kit.run()
    yield ()


@state
async def a_function_is_suspended(shop):
    shop.is_down = True
    await shop.buggy.enqueue_async()
    with pytest.raises(NotDeterministic):
        await shop.kit.run()
    yield ("queue suspended",)
    shop.is_down = False
    await shop.kit.advance(minutes=5)
    yield ()


@state
async def a_build_is_wanted_and_nobody_builds(shop):
    build = Build(shop.store.client, "index/")
    await build.rebuild()
    yield ("build unbuilt",)
    async with build.follow(lambda _: "built") as view:
        await view.wait()
    yield ()


@state
async def a_declared_relay_has_never_reported(shop):
    await write_report(shop.store, RelayReport("other", 1), is_single=True)
    await expect_reports(shop.store, ["jobs@shop"])
    shop.wait(minutes=5)
    yield ()
    await shop.kit.advance(days=8)
    await expect_reports(shop.store, ["jobs@shop"])  # a restart changes nothing
    yield ("outbox relay_down",)
    await write_report(shop.store, RelayReport("jobs@shop", shop.kit.now_unix_ms), is_single=True)
    yield ()


@state
async def a_quota_is_full(shop):
    await shop.of(QuotaStore).set("queue.mail", Quota(max_jobs=1))
    await shop.enqueue()
    yield ("quota full",)
    await shop.kit.run()
    yield ()


@state
async def a_worker_is_sick(shop):
    shop.entry = {"warnings": ("its children cannot start",), "clock_ahead_ms": 9000}
    yield "worker other", "worker strained"
    shop.entry = {}
    yield ()


# --- members, and what owes a renewal -------------------------------------------------------------


def of_members(name, expected, words, silent=0, **changes):
    async def row(shop):
        sick = [status(node, unix_ms=NOW_MS, **changes) for node in (1, 2, 3)]
        shop.members = tuple(
            Member(f"c{at}", error="gone") if at > 3 - silent else Member(f"c{at}", each)
            for at, each in enumerate(sick, 1)
        )
        yield expected
        shop.says(words)
        shop.members = tuple(Member(f"c{node}", status(node)) for node in (1, 2, 3))
        yield ()

    row.__name__ = name
    state(row)


def of_backup(name, words, problems=("lagging",), **fields):
    backup = BackupStatus((), "s3://shop", "box", NOW_MS - 2 * DAY_MS, **fields)
    of_members(name, [f"backup {problem}" for problem in problems], words, backups=(backup,))


NOW_MS = 100 * DAY_MS
of_members("a_member_is_killed", ("cluster other", "member other"), "one more", silent=1)
of_members("the_quorum_is_lost", ("cluster other", "member other"), "2 are needed", silent=2)
of_members("a_disk_is_full", ("member other",), "no space", alarms=("no space on n2",))
of_members(
    "a_certificate_ends", ("member other",), "expires in 1 d", certificates=(("a", 101 * DAY_MS),)
)
of_members(
    "memory_is_full", ("member other",), "more memory", machine=MachineStatus(memory_alarm=1)
)
of_backup("a_backup_has_never_saved", "has saved nothing")
of_backup("a_backup_has_stopped", "behind", saved_unix_ms=NOW_MS - HOUR_MS)
of_backup("a_backup_was_never_checked", "not been verified", ("unverified",), saved_unix_ms=NOW_MS)
of_backup(
    "a_backup_is_damaged", "has failed", ("damaged", "unverified"), saved_unix_ms=NOW_MS, faults=1
)


# --- work that is lost ----------------------------------------------------------------------------


@state
async def jobs_expire(shop):
    for is_claimed in (False, True):  # by the steward, and by a worker
        if not is_claimed:
            await shop.store.pause("mail")
        await shop.enqueue(3, expires_unix_ms=shop.kit.now_unix_ms + MINUTE_MS)
        shop.wait(minutes=2)
        if is_claimed:
            await shop.store.client.delete(shop.store.places.due, prefix=True)
        await shop.kit.advance(days=8)
        await shop.store.resume("mail")
        yield ("queue expired",)
        shop.says("3 jobs have expired")  # since the acknowledgement
        await shop.acknowledge()
        yield ()


@state
async def a_due_time_is_missed_and_later_ones_run(shop):
    await shop.plan(line="0 9,11 * * *")
    shop.wait(hours=3, minutes=1)
    await shop.kit.advance(days=8)
    yield ("schedule missed",)
    shop.says("to fix: coord schedule run morning --due 2026-01-07T09:00:00+00:00")
    await shop.kit.schedules.run("morning", due="2026-01-07T09:00:00+00:00")
    await shop.kit.advance(days=1)
    yield ()


async def _edited_in_an_outage(shop, edit, **settings):
    await shop.plan(**settings)
    shop.wait(days=2, hours=1, minutes=5)
    await edit()
    yield ("schedule missed",)
    (listed,) = (await shop.kit.schedules.search()).schedules
    assert listed.missed_unix_ms == parse_time(shop.found[0].text.rpartition(" ")[2])
    while shop.found:  # by its advice, although the rule may have no such time any more
        await shop.kit.schedules.run("morning", due=shop.found[0].text.rpartition(" ")[2])
        await shop.kit.run()
        await shop.problems()


@state
async def a_time_is_moved_while_no_steward_runs(shop):
    async for expected in _edited_in_an_outage(shop, lambda: shop.plan(line="30 8 * * *")):
        yield expected
        shop.says("run of 2026-01-09 09:00", "earlier ones: 2")
    assert len(await shop.kit.schedules.runs("morning")) == 3


@state
async def a_pause_in_an_outage_wants_only_what_could_still_run(shop):
    async for expected in _edited_in_an_outage(shop, lambda: shop.kit.schedules.pause("morning")):
        yield expected
        shop.says("run of 2026-01-08 09:00", "earlier ones: 1")


@state
async def only_the_latest_due_time_counts(shop):
    await shop.plan(catch_up=CatchUp.LATEST)
    for is_edited in (False, True):
        shop.wait(days=2, hours=3)
        await (
            shop.plan(line="1 9 * * *", catch_up=CatchUp.LATEST) if is_edited else shop.kit.run()
        )
        yield ("schedule missed",)
        await shop.kit.advance(days=1)
        yield ()
    await shop.plan(line="1 9 * * *")  # what was made up for stays so
    yield ()


@state
async def a_run_expires_and_later_ones_succeed(shop):
    await shop.plan(expires_ms=MINUTE_MS)
    await shop.store.pause("mail")
    await shop.kit.advance(hours=2)
    await shop.store.resume("mail")
    await shop.kit.advance(days=8)
    yield ("schedule expired",)
    await shop.kit.schedules.run("morning", due="2026-01-07")
    await shop.kit.advance(days=1)
    yield ()


@state
async def two_outages_miss_several_due_times(shop):
    await shop.plan()
    for days in (3, 2):  # from the 7th to the 9th, and the 11th and 12th
        shop.wait(days=days)
        await shop.kit.advance(days=1)
    yield ("schedule missed",)
    shop.says("run of 2026-01-12", "earlier ones: 4")
    for day, left in ((12, 11), (11, 9), (8, 9), (9, 7)):
        await shop.kit.schedules.run("morning", due=f"2026-01-{day:02}")
        await shop.kit.run()
        yield ("schedule missed",)
        shop.says(f"--due 2026-01-{left:02}")
    await shop.kit.schedules.mark_done("morning", "2026-01-07", reason="a holiday")
    yield ()


@state
async def a_backfill_makes_up_for_an_outage(shop):
    await shop.plan(line="0 * * * *")
    shop.wait(hours=40, minutes=30)
    await shop.kit.run()
    yield ("schedule missed",)
    shop.says("earlier ones: 38")
    await shop.kit.schedules.start_backfill("morning", "2026-01-07T09:00", missing=True)
    await shop.kit.run()
    yield ()


@state
async def several_runs_expire_and_so_does_a_repair(shop):
    await shop.plan(expires_ms=MINUTE_MS)
    await shop.store.pause("mail")
    await shop.kit.advance(days=3)
    await shop.kit.schedules.run("morning", due="2026-01-07")
    await shop.kit.advance(minutes=5)
    await shop.store.resume("mail")
    yield ("schedule expired",)
    shop.says("earlier ones: 2")
    for day in (9, 8, 7):
        yield ("schedule expired",)
        shop.says(f"--due 2026-01-{day:02}")
        await shop.kit.schedules.run("morning", due=f"2026-01-{day:02}")
        await shop.kit.run()
    yield ()


@state
async def a_pipeline_has_failed_long_ago(shop):
    shop.is_down = True
    await shop.kit.pipelines.start(Pipeline("etl", (Stage("all", listed(shop.send.call())),)))
    await shop.kit.advance(days=9)
    yield "pipeline failed", "queue dead"
    await shop.acknowledge()
    await shop.kit.advance(days=2)
    yield ()
    assert await shop.kit.pipelines.list(ended=True) == []


@state
async def a_night_fails(shop):
    night = Pipeline("etl", (Stage("all", listed(shop.send.call())),))
    await shop.app.schedule_async("nightly", "0 9 * * *", night, finish_by="10:00")
    shop.is_down = True
    await shop.kit.advance(hours=3)
    yield "pipeline failed", "queue dead", "schedule overdue"
    cause, *effects = shop.needs
    assert cause.kind == "pipeline"
    assert [each.cause for each in effects] == [shop.found[0].about] * 2
    shop.is_down = False
    await shop.kit.pipelines.retry(cause.name)
    await shop.kit.run()
    yield ()
    ended = {each.name: each.value for each in shop.samples if "_success_" in each.name}
    assert ended == {
        f"coord_{kind}_success_timestamp_seconds": shop.kit.now_unix_ms / 1000
        for kind in ("function", "schedule")
    }


@state
async def a_failed_night_is_run_again(shop):
    night = Pipeline(
        "etl", (Stage("all", listed(*map(shop.send.call, range(60)))),), fail_fast=False
    )
    await shop.app.schedule_async("nightly", "0 9 * * *", night)
    shop.is_down = True
    await shop.kit.advance(hours=2)
    (other,) = await shop.enqueue()
    await shop.kit.run()
    yield "pipeline failed", "queue dead"
    shop.is_down = False
    await shop.kit.schedules.run("nightly", due="2026-01-07", again=True)
    await shop.kit.run()
    yield ("queue dead",)
    await shop.store.replay(other)
    await shop.kit.run()
    yield ()  # the dead jobs of the first run stay as long as it does
    assert (await shop.kit.counts("mail"))[State.DEAD] == 60
    await shop.kit.schedules.pause("nightly")
    await shop.kit.advance(days=8)
    assert (await shop.kit.counts("mail"))[State.DEAD] == 0
    yield ()


@state
async def an_outage_misses_more_pushes_than_are_shown(shop):
    for number in range(210):
        rule = Cron(f"{number % 60} 9 * * *")
        await shop.kit.schedules.set(Schedule(f"push-{number}", Job("send"), rule, "mail"))
    shop.wait(hours=4)
    await shop.kit.run()
    yield ("schedule missed",)
    assert len({each.pattern for each in shop.needs}) == 1
    assert (len(shop.needs), sum(each.count for each in shop.needs)) == (201, 210)
    await shop.acknowledge()
    yield ()


# --- healthy installations ------------------------------------------------------------------------


@state
async def a_queue_scales_to_zero(shop):
    await shop.enqueue()
    await shop.kit.advance(days=7)
    shop.queues = ("default",)
    await shop.enqueue()
    shop.wait(minutes=5)
    yield ()


@state
async def the_only_worker_restarts(shop):
    await shop.plan(line="* * * * *")
    await shop.kit.run()
    shop.queues = None
    await shop.enqueue()
    await shop.enqueue(due_unix_ms=shop.kit.now_unix_ms + 1000)
    shop.wait(minutes=5)
    yield ()


@state
async def a_single_date_is_moved_in_an_outage(shop):
    await shop.app.schedule_async("sale", datetime(2026, 1, 7, 9, tzinfo=UTC), shop.send.call())
    shop.wait(hours=3)
    await shop.app.schedule_async("sale", datetime(2026, 1, 7, 12, tzinfo=UTC), shop.send.call())
    await shop.kit.advance(hours=2)
    yield ()


@state
async def a_poller_skips_once(shop):
    shop.takes_s = 400
    await shop.app.schedule_async("poll", "*/5 * * * *", shop.load.call())
    for _ in range(6):
        await shop.kit.advance(minutes=4)
        yield ()


@state
async def a_bulk_drains_for_days_beside_other_jobs(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=1, period=3600))
    await shop.enqueue(60, limits=("provider",))
    for minutes in (11, 40, 100, 1500):
        await shop.enqueue(limits=("provider",))
        await shop.enqueue(2)
        await shop.kit.advance(minutes=minutes)
        yield ()


@state
async def a_second_bulk_joins_one_that_drains(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=1, period=60))
    await shop.enqueue(40, limits=("provider",))
    await shop.kit.advance(minutes=20)
    await shop.enqueue(40, limits=("provider",))
    for _ in range(3):
        await shop.kit.advance(minutes=4)
        yield ()


@state
async def a_short_backlog_waits_for_a_rate(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=1, period=60))
    await shop.enqueue(30, limits=("provider",))
    await shop.kit.advance(minutes=15)
    yield ()


@state
async def a_batch_fills_in_a_week(shop):
    await shop.of(GateStore).set(Gate("batch", QueueSize("mail", 14), "mail", "empty"))
    for _ in range(8):
        await shop.enqueue(2)
        await shop.kit.advance(days=1)
        yield ()


@state
async def a_gate_is_signalled_each_week(shop):
    gates = shop.of(GateStore)
    await gates.set(Gate("batch", Signal("go"), "mail", "empty"))
    for expected in (("gate stalled",), ()):  # only its first week tells its rhythm
        await shop.enqueue()
        await shop.kit.advance(days=7)
        yield expected
        await gates.signal("batch", "go")
        await shop.kit.run()


@state
async def a_signalled_gate_declares_its_week(shop):
    either = AnyOf((Signal("go"), Waited("mail", duration=timedelta(days=8))))
    await shop.of(GateStore).set(Gate("batch", either, "mail", "empty"))
    await shop.enqueue()
    await shop.kit.advance(days=7)
    yield ()


@state
async def a_batch_gathers_for_its_declared_time(shop):
    either = AnyOf((QueueSize("mail", 1000), Waited("mail", duration=timedelta(days=7))))
    await shop.of(GateStore).set(Gate("batch", either, "mail", "empty"))
    await shop.enqueue()
    await shop.kit.advance(days=6)
    yield ()


@state
async def a_stage_finishes_a_job_now_and_then(shop):
    await shop.of(LimitStore).set("queue.mail", Limit(rate=1, period=3600))
    calls = listed(*map(shop.send.call, range(40)))
    await shop.kit.pipelines.start(Pipeline("migration", (Stage("all", calls),)))
    await shop.kit.advance(hours=30)
    yield ()


@state
async def a_function_sleeps_for_a_month(shop):
    shop.takes_s = 30 * 86_400
    await shop.load.enqueue_async()
    await shop.kit.advance(days=20)
    yield ()


@state
async def an_order_key_waits_for_a_function_that_sleeps(shop):
    shop.takes_s = 3 * 86_400
    for _ in range(2):
        await shop.load.options(order="a").enqueue_async()
    await shop.enqueue(limits=("@order.a",))
    for _ in range(4):
        await shop.kit.advance(hours=37)
        yield ()


@state
async def a_provider_asks_for_a_pause_of_hours(shop):
    await shop.of(LimitStore).set("provider", Limit(rate=1, period=600))
    await shop.enqueue(12, limits=("provider",))
    await shop.call.options(limits=["provider"]).enqueue_async(4 * 3600, "provider")
    await shop.enqueue(3, limits=("provider",))
    shop.is_busy = True
    await shop.kit.advance(hours=3)
    shop.is_busy = False
    assert (await shop.kit.counts("mail"))[State.PARKED] == 3
    for _ in range(5):
        yield ()
        await shop.kit.advance(minutes=50)


@state
async def a_long_job_reports_progress(shop):
    await shop.hang()
    await shop.enqueue()
    shop.wait(days=3)
    now_unix_ms = shop.kit.now_unix_ms
    shop.running = (msgspec.structs.replace(shop.running[0], progressed_unix_ms=now_unix_ms),)
    yield ()


@state
async def a_long_job_reports_progress_after_failed_attempts(shop):
    now_unix_ms = shop.kit.now_unix_ms
    history = tuple(
        Attempt(number, "refused", ended_unix_ms=now_unix_ms - (3 - number) * HOUR_MS)
        for number in (1, 2)
    )
    await shop.hang(attempts_max=5, tries=2, history=history)
    await shop.enqueue()
    shop.wait(hours=3)
    progress = {"attempt": 3, "progressed_unix_ms": shop.kit.now_unix_ms}
    shop.running = (msgspec.structs.replace(shop.running[0], **progress),)
    yield ()


@state
async def a_job_expires_and_the_next_succeeds(shop):
    for expected in ((), ("queue expired",)):  # only a single expiry is never a warning
        await shop.enqueue(expires_unix_ms=shop.kit.now_unix_ms + MINUTE_MS)
        shop.wait(minutes=2)
        await shop.enqueue()
        await shop.kit.advance(minutes=1)
        yield expected
    await shop.kit.advance(days=3)
    yield ()


@state
async def a_schedule_is_paused_for_two_months(shop):
    await shop.plan()
    await shop.kit.schedules.pause("morning")
    await shop.kit.advance(days=60)
    yield ()
    notes = [each.text for each in findings(await find_facts(shop.store))]
    assert "1 paused; morning for at least 60 d" in notes


@state
async def a_backfill_is_paused(shop):
    await shop.plan()
    await shop.kit.schedules.start_backfill("morning", "2026-01-04")
    await shop.kit.schedules.pause_backfill("morning")
    await shop.kit.advance(days=3)
    yield ()
    notes = [each.text for each in findings(await find_facts(shop.store))]
    assert any(each.startswith("a backfill is paused") for each in notes)


@pytest.mark.parametrize("row", STATES, ids=lambda row: row.__name__)
def test_doctor_console_and_metrics_agree(row):
    async def check():
        shop = Shop()
        async with shop.kit:
            async for expected in row(shop):
                assert await shop.problems() == list(expected), shop.found
            await shop.kit.jobs()  # the failures were meant

    asyncio.run(check())


@pytest.mark.parametrize("sign", ["progress", "checkpoint", "nothing"])
def test_a_worker_tells_when_a_job_has_last_advanced(sign, monkeypatch):
    monkeypatch.setattr("coord.workers.child.job_context.REPORTS_APART_S", 0)
    app, listed_jobs = App(), list[CurrentJob]()

    @app.job
    def work(ctx: Context) -> None:
        if sign != "nothing":
            getattr(ctx, sign)(1)
        kit.advance(minutes=5)
        if sign == "progress":
            ctx.progress(1)  # the same again is no advance
            kit.advance(minutes=5)
        listed_jobs.extend(store.world._worker.entry().jobs)

    with Kit(app, start="2026-01-07T08:00") as kit:
        store: Any = app.wait(app.store())
        work.enqueue()
        kit.run()
    (job,) = listed_jobs
    assert job.progressed_unix_ms == (0 if sign == "nothing" else job.started_unix_ms)
