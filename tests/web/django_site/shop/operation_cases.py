"""Starts, signals, schedules and cancellations within `atomic`, and a plain `App`'s relay."""

import asyncio
from datetime import date
from unittest import mock

from asgiref.sync import async_to_sync
from django.conf import settings
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase
from shop.cases import with_options
from shop.tasks import echo

from coord import Misuse, Refused, Unavailable
from coord.django import commits, get_app, other_apps
from coord.django.models import OutboxRow
from coord.workers import (
    App,
    Cron,
    Flow,
    Gate,
    Kit,
    Outbox,
    PipelineBuilder,
    PipelineDone,
    Relay,
    Signal,
    State,
    Unique,
    UnknownSchedule,
)
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.pipelines.store import PipelineStore


class Outboxed(TransactionTestCase):
    databases = frozenset({"default", "b"})
    options = frozendict(enqueue="outbox")

    def setUp(self):
        self.enterContext(with_options(**self.options, space=f"{self.id()}/"))
        self.app = app = get_app()
        self.ran = ran = []

        @app.job(unique=Unique(key="{order}", policy="keep"))
        def fulfil(flow: Flow, order: int) -> list[str]:
            return [flow.wait("note", str), flow.wait("note", str)]

        self.fulfil = fulfil
        self.report = app.job(name="report")(lambda: ran.append("report"))
        self.kit = self.enterContext(Kit(app))

    def pipeline(self, gate=None):
        builder = PipelineBuilder("summary")
        builder.stage(self.report, gate=gate)()
        return builder.build()

    def schedule_names(self):
        return {each.schedule.name for each in self.app.schedules.list()}

    def test_signals_follow_the_commit_in_order(self):
        with transaction.atomic():
            job = self.fulfil.enqueue(1)
            async_to_sync(self.app.signal_or_start_async)(self.fulfil.call(1), "note", "first")
            with transaction.atomic():
                self.app.jobs.signal(job.id, "note", "never")
                transaction.set_rollback(True)
            job.signal("note", "second")
        assert job.result() == ["first", "second"]

    def test_a_signal_after_the_block_follows_those_within_it(self):
        job = self.fulfil.enqueue(1)
        ordered = self.app.job(name="ordered", order="rows")(lambda: None)
        with transaction.atomic():
            ordered.enqueue()  # the rest of the transaction is left to the relay
            job.signal("note", "first")
        job.signal("note", "second")
        assert job.result() == ["first", "second"]

    def test_pipelines_gates_and_schedules_get_only_committed_signals(self):
        self.app.gates.set(Gate("held", Signal("open"), queue="default"))
        self.app.schedule("yearly", "0 3 1 7 *", self.pipeline(Signal("go")))
        for is_undone in True, False:
            with transaction.atomic():
                started = self.app.pipelines.start(self.pipeline(Signal("go")))
                self.app.pipelines.signal(started, "go")
                self.app.gates.signal("held", "open")
                self.app.schedules.signal("yearly", "go", date(2026, 7, 1))
                transaction.set_rollback(is_undone)
            self.kit.run()
            assert self.ran == ([] if is_undone else ["report"])
        assert self.app.pipelines.wait(started).name == "summary"
        self.kit.advance(days=200)
        assert self.ran == ["report", "report"]

    def test_waiting_for_an_uncommitted_call_is_refused(self):
        job = self.fulfil.enqueue(1)
        with transaction.atomic():
            started = self.app.pipelines.start(self.pipeline())
            job.signal("note", "first")
            other = self.app.signal_or_start(self.fulfil.call(2), "note", "first")
            waits = (
                lambda: self.app.pipelines.wait(started),
                lambda: list(self.app.results([job])),
                lambda: job.wait_for_state("stage"),
                job.result,
                other.result,
            )
            for wait in waits:
                with self.assertRaisesMessage(Misuse, "only when its transaction commits"):
                    wait()
        job.signal("note", "second")
        assert job.result() == ["first", "second"]

    def test_cancelling_is_immediate_and_a_known_refusal_is_raised(self):
        job = self.fulfil.enqueue(1)
        with transaction.atomic():
            job.cancel(now=True)
            self.kit.run()
            with self.assertRaisesMessage(Refused, "has ended"):
                job.signal("note", "late")

    def test_changes_of_a_schedule_follow_the_commit(self):
        schedules = self.app.schedules
        for is_undone in True, False:
            with transaction.atomic():
                assert self.app.schedule("bill", "0 3 * * *", self.report) == 0
                schedules.edit("bill", cron="0 4 * * *")
                schedules.pause("bill", until=date(2026, 1, 3))
                schedules.duplicate("bill", "copy")
                schedules.remove("copy", stop_runs=True)
                with self.assertRaisesMessage(Misuse, "'bill' is changed only when"):
                    schedules.run("bill")
                transaction.set_rollback(is_undone)
            self.kit.run()
            assert self.schedule_names() & {"bill", "copy"} == (set() if is_undone else {"bill"})
        with transaction.atomic():
            with self.assertRaises(UnknownSchedule):
                schedules.remove("copy")
            with self.assertRaises(Misuse):
                schedules.edit("bill", cron="whenever")
            schedules.remove("bill")
            transaction.set_rollback(True)
        self.kit.advance(days=3, hours=3, minutes=30)
        assert self.ran == ["report"]

    def test_a_declaration_in_a_transaction_keeps_manual_edits(self):
        self.app.schedule("bill", "0 3 * * *", self.report)
        self.app.schedules.edit("bill", cron="0 9 * * *", by="ann")
        for overwrite, line in (False, "0 9 * * *"), (True, "0 3 * * *"):
            with transaction.atomic():
                schedule = async_to_sync(self.app.schedule_async)
                schedule("bill", "0 3 * * *", self.report, overwrite=overwrite)
            assert self.app.schedules.get("bill").schedule.rule == Cron(line)

    def test_a_schedule_follows_the_commit_while_an_older_worker_runs(self):
        with (
            mock.patch.object(
                FormatLevel, "is_reached", lambda _, level: asyncio.sleep(0, level < 10)
            ),
            transaction.atomic(),
        ):
            self.app.schedule("bill", "0 3 * * *", self.report)
            assert not OutboxRow.objects.exists()
            assert "bill" not in self.schedule_names()
        assert "bill" in self.schedule_names()

    def test_cancelling_covers_the_jobs_of_its_own_transaction(self):
        with transaction.atomic():
            self.report.options(tags="acme").enqueue()
            transaction.set_rollback(True)
        with transaction.atomic():
            by_id = self.report.enqueue()
            by_tag = self.report.options(tags="acme").enqueue()
            started = self.app.signal_or_start(self.fulfil.call(1), "note", "first")
            assert by_id.cancel() is started.cancel() is State.CANCELLED
            assert len(self.app.jobs.cancel_tagged("acme")) == 1
            self.report.options(tags="acme").enqueue()
        self.kit.run()
        assert self.ran == ["report"]
        assert {job.wait().state for job in (by_id, by_tag, started)} == {State.CANCELLED}

    def test_a_pipeline_waits_for_one_of_the_same_transaction(self):
        with transaction.atomic():
            first = self.app.pipelines.start(self.pipeline(Signal("go")))
            self.app.pipelines.start(self.pipeline(PipelineDone(first)))
        self.kit.run()
        assert self.ran == []
        self.app.pipelines.signal(first, "go")
        self.kit.run()
        assert self.ran == ["report", "report"]

    def test_calls_follow_a_second_database_if_only_that_has_a_transaction(self):
        for is_undone in True, False:
            with transaction.atomic("b"):
                job = self.report.enqueue()
                task = echo.enqueue(1, 2)
                self.app.pipelines.start(self.pipeline())
                self.app.schedule("bill", "0 3 * * *", self.report)
                self.report.enqueue().cancel()
                with self.assertRaises(Misuse):
                    job.result()
                self.kit.run()
                assert self.ran == []
                transaction.set_rollback(is_undone, "b")
            self.kit.run()
            assert self.ran == ([] if is_undone else ["report", "report"])
            assert ("bill" in self.schedule_names()) is not is_undone
            assert (self.app.jobs.find(task.id) is None) is is_undone


class OnCommit(Outboxed):
    options = frozendict(enqueue="on_commit")


class Strict(Outboxed):
    options = frozendict(enqueue="outbox", strict=True)


class ScheduleInForm(TestCase):
    def test_the_kit_relays_a_row_of_the_default_connection(self):
        self.enterContext(with_options(enqueue="outbox", space=f"{self.id()}/"))
        app, ran = get_app(), []
        sync = app.job(name="sync")(lambda: ran.append("sync"))
        with Kit(app) as kit:
            for line, is_undone in ("0 3 * * *", False), (None, True):
                with transaction.atomic():
                    Outbox(app).schedule(connection, "sync", line, sync)
                    transaction.set_rollback(is_undone)
            kit.advance(days=1)
        assert ran == ["sync"]


class WithoutKit(TransactionTestCase):
    databases = frozenset({"default", "b"})

    def test_a_signal_does_not_overtake_one_that_waits_for_the_relay(self):
        with with_options(enqueue="outbox", space=f"{settings.SCRATCH.name}.overtaking/"):
            app = get_app()
            job = app.job(name="wait")(lambda: None).enqueue()
            Outbox(app).signal(connection, job.id, "note", "first")
            with transaction.atomic():
                job.signal("note", "second")
                with self.assertRaises(Misuse):
                    job.result()
            client = app.wait(app.store()).client
            assert app.wait(client.get(app.places.signals, prefix=True)).kvs == ()
            assert Relay(Outbox(app), "django:default").run_once() == 2

    def test_a_replacement_does_not_overtake_the_cancellation_of_the_old_job(self):
        with with_options(enqueue="outbox", space=f"{settings.SCRATCH.name}.replacing/"):
            app = get_app()
            remind = app.job(name="remind", unique=Unique(key="booking"))(lambda hour: None)
            old = remind.enqueue(9)
            with transaction.atomic():
                Outbox(app).cancel(connection, old.id)
                new = remind.enqueue(10)
            assert Relay(Outbox(app), "django:default").run_once() == 2
            assert (old.status().state, new.status().state) == (State.CANCELLED, State.READY)

    def test_a_pipeline_of_a_strict_app_waits_for_the_jobs_that_are_left_to_the_relay(self):
        space = f"{settings.SCRATCH.name}.strict/"
        with with_options(enqueue="outbox", strict=True, space=space):
            app = get_app()
            load = app.job(name="load", order="rows")(lambda: None)
            builder = PipelineBuilder("summary")
            builder.stage(app.job(name="report")(lambda: None), gate=Signal("go"))()
            wait_for_row_job = commits.wait_for_row_job

            async def while_the_relay_runs(*given):
                assert await PipelineStore(given[0]).list() == []
                await asyncio.to_thread(Relay(Outbox(app), "django:default").run_once)
                return await wait_for_row_job(*given)

            with (
                mock.patch.object(commits, "wait_for_row_job", while_the_relay_runs),
                self.assertNoLogs("coord.django"),
                transaction.atomic(),
            ):
                job = load.enqueue()
                app.pipelines.start(builder.build())
            assert Outbox(app).find(job.id) is not None
            assert len(app.pipelines.list()) == 1

    def test_a_plain_app_uses_the_outbox_once_its_relay_has_reported_on_the_database(self):
        app = self.enterContext(App(space=f"{settings.SCRATCH.name}.plain/"))
        ship = app.job(name="ship")(lambda: None)

        def count_rows_after_enqueue():
            with transaction.atomic():
                ship.enqueue()
            return OutboxRow.objects.count()

        assert count_rows_after_enqueue() == 0
        Relay(Outbox(app), "django:b")._report()  # another database, as of another service
        assert count_rows_after_enqueue() == 0
        other_apps.share_outboxes(app)  # as its workers do
        Relay(*app._outboxes)._report()
        assert count_rows_after_enqueue() == 1
        with mock.patch.object(other_apps, "read_reports", side_effect=Unavailable("down")):
            assert count_rows_after_enqueue() == 2
