"""What Django promises of a backend, and what coord adds; run by Django's own test runner."""

import asyncio
import dataclasses
import functools
import io
import os
import socket
import tempfile
import unittest
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from importlib.util import find_spec
from pathlib import Path
from unittest import mock

from django.apps import apps
from django.conf import settings
from django.contrib.auth.models import Permission, User
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings
from django.test.utils import CaptureQueriesContext
from shop import tasks

from coord import connect
from coord.django import (
    Backend,
    call_of,
    create_outbox,
    enqueue_in_transaction,
    enqueue_on_commit,
    get_app,
    job_id_of,
    job_options,
)  # fmt: skip
from coord.django.commits import enqueue_at_commit
from coord.django.databases import mode_of
from coord.django.framework import MAIN
from coord.django.models import OutboxRow
from coord.django.signatures import misfit
from coord.errors import ErrorCode, Misuse, Unavailable
from coord.workers import (
    App,
    AsyncFlow,
    AsyncKit,
    BadArguments,
    Cron,
    DuplicateJob,
    Encryption,
    Flow,
    Hooks,
    Job,
    JobFailed,
    Kit,
    Outbox,
    Quota,
    Relay,
    Schedule,
    State,
    Unique,
)

InvalidTask, exceptions, root, signals = MAIN.InvalidTask, MAIN.exceptions, MAIN.root, MAIN.signals
START = datetime(2026, 6, 1, tzinfo=UTC)  # far from New Year, when a periodic task is due


def with_tasks(**changes):
    return override_settings(TASKS={"default": settings.TASKS["default"] | changes})


def with_options(**changes):
    return with_tasks(OPTIONS=settings.TASKS["default"]["OPTIONS"] | changes)


class InKit:
    def setUp(self):
        tasks.ran.clear()
        root.default_task_backend.discover()  # other settings have given it a new application
        self.kit = self.enterContext(Kit(get_app(), start=START.isoformat()))

    def ended(self, result):
        self.kit.advance(seconds=1)
        result.refresh()
        return result


class Results(InKit, SimpleTestCase):
    def test_a_result_is_the_same_before_and_after_its_end(self):
        result = tasks.echo.using(priority=-7, queue_name="mail").enqueue((1,), b"a", two=3)
        assert (result.status, result.attempts, result.started_at) == ("READY", 0, None)
        assert (result.args, result.kwargs, result.backend) == ([[1], "a"], {"two": 3}, "default")
        with self.assertRaisesMessage(ValueError, "not finished"):
            result.return_value  # noqa: B018
        before = tasks.echo.get_result(result.id)
        assert before.enqueued_at == result.enqueued_at
        assert self.ended(result).return_value == [[[1], "a"], {"two": 3}]
        for each in (before, tasks.echo.get_result(result.id)):
            assert (each.task, each.args, each.kwargs) == (result.task, result.args, result.kwargs)
        assert (result.status, result.attempts, result.errors) == ("SUCCESSFUL", 1, [])
        assert START == result.enqueued_at <= result.started_at <= result.finished_at

    def test_failures_keep_their_class_and_are_not_retried(self):
        kinds = {
            "own": tasks.OutOfStock,
            "exit": SystemExit,
            "result": TypeError,
        }
        for how, kind in kinds.items():
            with self.assertLogs(level="ERROR") as logs:
                result = self.ended(tasks.fail.enqueue(how))
            (error,) = result.errors
            assert (result.status, result.attempts, error.exception_class) == ("FAILED", 1, kind)
            assert "Traceback" in error.traceback
            assert error.traceback.endswith("\n")
            assert logs.records[0].exc_info[0] is kind
            assert tasks.fail.get_result(result.id).args == [how]

    def test_a_result_keeps_the_microseconds_of_run_after(self):
        for microseconds in (0, 1, 131_835, 999_999):
            at = START + timedelta(days=1, microseconds=microseconds)
            result = tasks.echo.using(run_after=at).enqueue()
            assert tasks.echo.get_result(result.id) == result

    def test_a_cancelled_task_has_failed_with_its_reason(self):
        result = tasks.echo.using(run_after=timedelta(days=1)).enqueue()
        get_app().jobs.cancel(result.id, "not needed")
        (error,) = self.ended(result).errors
        assert (result.status, error.exception_class, error.traceback) == (
            "FAILED",
            JobFailed,
            "not needed",
        )

    def test_options_give_retries_limits_and_a_unique_key(self):
        result = tasks.shaky.enqueue(order=7)
        with self.assertRaises(DuplicateJob):
            tasks.shaky.using(priority=9).enqueue(order=7)
        assert self.ended(result).return_value == [result.id, 2]
        assert (result.attempts, [each.exception_class for each in result.errors]) == (
            3,
            [ValueError] * 2,
        )
        assert get_app().jobs.find(result.id).ending.limits == ("order.7",)

    def test_the_decorator_takes_options_of_coord(self):
        assert call_of(root.task(attempts_max=9)(tasks.echo.func)).options.attempts_max == 9

    def test_a_task_takes_every_option_in_either_spelling(self):
        plain = {
            each.name: getattr(tasks.shaky, each.name)
            for each in dataclasses.fields(root.base.Task)
        }
        task = type(tasks.shaky)(**plain, max_attempts=9, hard_limit=2, headers={"a": "b"})
        options = call_of(task.using(priority=1), order=1).options
        assert (options.attempts_max, options.hard_limit_ms) == (9, 2_000)
        assert options.headers == {"a": "b"}

    def test_unknown_and_foreign_ids_are_refused(self):
        other = tasks.query_in_thread.options(delay=1).enqueue().id
        for missing in ("", "123", None, "default:4000000000000012a0000", other):
            with self.assertRaises(exceptions.TaskResultDoesNotExist):
                tasks.echo.get_result(missing)
        with self.assertRaises(exceptions.TaskResultMismatch):
            tasks.fail.get_result(tasks.echo.enqueue().id)

    def test_each_signal_is_sent_once_by_the_backend(self):
        heard = []

        def hear(sender, task_result, **_):
            heard.append((sender, task_result.id, task_result.status))

        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(hear)
            self.addCleanup(signal.disconnect, hear)
        for task in (tasks.echo, tasks.echo_async):
            heard.clear()
            result = self.ended(task.enqueue(1))
            assert heard == [
                (Backend, result.id, each) for each in ("READY", "RUNNING", "SUCCESSFUL")
            ]

    def test_a_receiver_that_raises_changes_no_outcome(self):
        def broken(**_):
            raise RuntimeError("of the receiver")

        for receiver in (broken, functools.partial(broken)):
            with ExitStack() as stack:
                for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
                    signal.connect(receiver)
                    stack.callback(signal.disconnect, receiver)
                logs = stack.enter_context(self.assertLogs(level="ERROR"))
                for task in (tasks.echo, tasks.echo_async):
                    result = self.ended(task.enqueue(1))
                    assert (result.status, result.attempts) == ("SUCCESSFUL", 1)
                assert sum("of the receiver" in each for each in logs.output) == 6
                (error,) = self.ended(tasks.fail.enqueue("own")).errors
                assert error.exception_class is tasks.OutOfStock

    def test_a_call_that_fits_no_release_fails(self):
        with self.assertRaises(BadArguments):
            tasks.echo_async.enqueue(1, 2, 3, tenant="a")
        for task in (tasks.echo_async, tasks.for_tenant):
            with mock.patch("coord.django.backend.Backend.check_arguments"):  # as another release
                result = task.enqueue(1, 2, 3, tenant="a")
            (error,) = self.ended(result).errors
            assert error.exception_class is TypeError
            assert error.traceback.startswith(f"bad arguments: {task.module_path}: ")

    def test_a_decorator_may_change_the_arguments_and_a_task_may_raise_type_errors(self):
        assert self.ended(tasks.for_tenant.enqueue(2, tenant="a")).return_value == "aa"
        with self.assertLogs(level="ERROR"):
            (error,) = self.ended(tasks.for_tenant.enqueue("b", tenant="a")).errors
        assert "can't multiply" in error.traceback
        assert "bad arguments" not in error.traceback

    def test_tasks_run_by_priority_and_not_before_their_time(self):
        get_app().jobs.pause("default")
        later = tasks.echo.using(run_after=START + timedelta(hours=1), priority=100).enqueue(
            "later"
        )
        for priority in (-10, 0, -100, 2, 100, 0):
            tasks.echo.using(priority=priority).enqueue(priority)
        get_app().jobs.resume("default")
        assert self.ended(later).status == "READY"
        self.kit.advance(hours=1)
        assert tasks.ran == [(100,), (2,), (0,), (0,), (-10,), (-100,), ("later",)]
        assert tasks.echo.get_result(later.id).task == later.task

    def test_a_task_that_cannot_run_is_rejected_in_the_caller(self):
        with self.assertRaises(TypeError):
            tasks.echo.enqueue({1})
        with with_tasks(QUEUES=["mail"]), self.assertRaisesMessage(InvalidTask, "not valid"):
            tasks.echo.enqueue()
        with with_tasks(QUEUES=[]):
            assert len(tasks.echo.using(queue_name="q" * 41).enqueue().id) == 63
            with self.assertRaisesMessage(InvalidTask, "at most 41 characters"):
                root.task(queue_name="q" * 42)(tasks.echo.func)

    def test_some_exceptions_end_the_retries(self):
        with self.assertLogs(level="ERROR"):
            errors = self.ended(tasks.reserve.enqueue()).errors
        assert [each.exception_class for each in errors] == [OSError, tasks.OutOfStock]

    @unittest.skipIf(not find_spec("django_tasks"), "needs both frameworks")
    def test_a_task_of_the_backport_has_its_signals_and_exceptions_on_django_6(self):
        import django_tasks.signals

        def receiver(sender, **_):
            senders.append(sender)

        task, senders = django_tasks.task(with_tasks), []
        django_tasks.signals.task_enqueued.connect(receiver)
        assert isinstance(task.using(run_after=timedelta(1)).enqueue(), django_tasks.TaskResult)
        assert senders == [Backend]
        with self.assertRaises(django_tasks.exceptions.TaskResultDoesNotExist):
            task.get_result("nothing")

    def test_a_schedule_runs_a_task(self):
        get_app().schedule("s", timedelta(minutes=1), call_of(tasks.echo, "due"))
        self.kit.advance(minutes=2)
        assert tasks.ran == [("due",)] * 2


class Settings(SimpleTestCase):
    async def test_coroutines_enqueue_and_read_results(self):
        async with AsyncKit(get_app()) as kit:
            result = await tasks.echo_async.aenqueue(5)
            await kit.run()
            await result.arefresh()
        assert (result.return_value, result.id[:6]) == (5, "mail:3")

    def test_codecs_hide_the_arguments_and_results_of_tasks(self):
        with with_tasks(OPTIONS={"codecs": [Encryption({1: bytes(32)})]}):
            tasks.echo.get_backend().validate_task(tasks.echo)
            with Kit(get_app()) as kit:
                result = tasks.echo.enqueue("secret")
                kit.run()
                found = tasks.echo.get_result(result.id)
                assert b"secret" not in get_app().jobs.find(result.id).kv.value
        assert (found.args, found.return_value) == (["secret"], [["secret"], {}])

    def test_a_unique_key_is_the_same_by_position_and_by_name(self):
        def key(task, *args, **kwargs):
            return call_of(task, *args, **kwargs).new_job(1).job.unique

        with with_options(defaults={"unique": Unique()}):
            assert key(tasks.fail, 1) == key(tasks.fail, how=1) != key(tasks.fail, how=2)
            assert key(tasks.own_id, 1) == key(tasks.own_id, text=1) != key(tasks.own_id, text=2)
            with self.assertRaises(BadArguments):
                key(tasks.own_id, other=1)

    def test_a_partition_is_declared_and_filled_in(self):
        with with_options(defaults={"partition": "{kwargs[how]}/web", "latest_wins": False}):
            job = call_of(tasks.fail, how="2026-03-02").new_job(1).job
            assert job.partition == "2026-03-02/web"
            assert get_app().job_type(job.name).default_options.partition

    def test_no_option_is_dropped_silently(self):
        with self.assertRaisesMessage(Misuse, "@task(queue_name="):
            job_options(queue="mail")
        with (
            with_options(defaults={"priority": 9}),
            self.assertRaisesMessage(Misuse, "@task(priority="),
        ):
            get_app()
        with self.assertRaisesMessage(Misuse, "below @task"):
            job_options(max_attempts=2)(tasks.echo)
        both = job_options(group="g")(job_options(max_attempts=2, restartable=True)(lambda: 1))
        assert (both.job_options, both.restartable) == ({"group": "g", "attempts_max": 2}, True)

    def test_a_task_that_cannot_be_imported_does_not_count_as_deleted(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        Path(folder, "pdf.py").write_text("import not_installed_here")
        self.enterContext(mock.patch.object(tasks, "__path__", [folder], create=True))
        with Kit(get_app()) as kit, self.assertLogs("coord.django"):
            call_command("coord_schedules", stdout=io.StringIO())
            kit.schedules.set(Schedule("bills", Job("shop.tasks.pdf.bills"), Cron("0 3 * * *")))
            with self.assertRaisesMessage(CommandError, "pdf.bills cannot be imported"):
                call_command("coord_schedules")

    def test_a_test_cannot_start_a_worker_on_the_real_database(self):
        for name in ("coord_worker", "coord_relay"):
            with self.assertRaisesMessage(CommandError, "Kit"):
                call_command(name)

    def test_periodic_tasks_follow_the_code_and_the_time_zone(self):
        schedules = {"nightly": {"task": "shop.tasks.echo", "when": "0 4 * * *", "args": [1]}}
        tasks.ran.clear()
        with with_options(schedules=schedules), self.settings(TIME_ZONE="Europe/Berlin"):
            root.default_task_backend.discover()
            with Kit(get_app(), start=f"2026-{tasks.FAR_MONTH:02}-01T00:00:00") as kit:
                call_command("coord_schedules", stdout=io.StringIO())
                kit.advance(hours=3)
                assert tasks.ran == ["yearly", (1,)]
                schedules.clear()
                call_command("coord_schedules", stdout=io.StringIO())
                assert [each.schedule.name for each in kit.schedules.list()] == [
                    "shop.tasks.own_id"
                ]

    def test_the_checks_name_wrong_settings_without_connecting(self):
        def found():
            with mock.patch.object(socket, "socket", side_effect=AssertionError):
                return [each.id for each in checks.run_checks() if each.id.startswith("coord")]

        assert found() == []
        with with_tasks(QUEUES=["a b"], OPTIONS={"endpoints": "tcp://host:port"}):
            assert sorted(found()) == ["coord.E003", "coord.E004"], found()
        with with_tasks(OPTIONS={"strict": True}):
            assert found() == []
        for wrong in (
            {"endpoint": ""},
            {"enqueue": True},
            {"databases": ["c"]},
            {"schedules": {"s": {"task": "shop.tasks.ran", "when": "0 3 * * *"}}},
            {"schedules": {"s": {"task": "shop.tasks.echo", "when": "0 25 * * *"}}},
        ):
            with with_options(**wrong):
                assert found() == ["coord.E003"], wrong
        with self.modify_settings(INSTALLED_APPS={"remove": "coord.django"}):
            assert found() == ["coord.E001"]

    def test_the_checks_of_a_deployment_name_the_mode_that_can_lose_a_task(self):
        def is_named(deploy):
            found = checks.run_checks(include_deployment_checks=deploy)
            return "coord.W003" in [each.id for each in found]

        with with_options(enqueue="on_commit"):
            assert (is_named(False), is_named(True)) == (False, True)
        with with_options(enqueue="outbox"):
            assert not is_named(True)

    def test_sqlite_waits_for_the_relay_unless_the_project_has_chosen_a_mode(self):
        for given, mode in (({}, "IMMEDIATE"), ({"transaction_mode": "DEFERRED"}, "DEFERRED")):
            own = {"NAME": "site.db", "OPTIONS": given}
            with with_tasks(OPTIONS={}), mock.patch.dict(connections["default"].settings_dict, own):
                apps.get_app_config("coord").ready()
            assert given == {"transaction_mode": mode}

    def test_the_default_is_the_safest_mode_that_the_database_allows(self):
        assert mode_of({}) == "outbox"
        with mock.patch.object(connections["default"], "vendor", "oracle"):
            assert mode_of({}) == "on_commit"
        dummy = {"default": {"ENGINE": "django.db.backends.dummy"}}
        with mock.patch.dict(connections.settings, dummy, clear=True):
            assert mode_of({}) == "immediate"


class Transactions(InKit, TransactionTestCase):
    databases = frozenset({"default", "b"})

    def test_a_quota_does_not_lose_a_task_after_its_commit(self):
        get_app().quotas.set("space", Quota(max_jobs=1))
        tasks.echo.enqueue("first")
        with transaction.atomic():
            enqueue_on_commit(tasks.echo, "second")
            enqueue_at_commit(get_app(), call_of(tasks.echo, "third"), "0" * 32, "default")
        assert len(self.kit.jobs()) == 3

    def test_enqueue_does_not_wait_and_on_commit_waits_for_its_database(self):
        with transaction.atomic():
            tasks.echo.enqueue("at once")
            with transaction.atomic(using="b"):
                changing = ["b"]
                enqueue_on_commit(tasks.echo, changing, using="b")
                enqueue_on_commit(tasks.echo, "never")
                changing.clear()
                assert len(self.kit.jobs()) == 1
            self.kit.run()
            transaction.set_rollback(True)
        self.kit.run()
        assert tasks.ran == [("at once",), (["b"],)]

    def test_on_commit_follows_savepoints_and_rollbacks_in_plain_sql(self):
        connection = connections["default"]
        with transaction.atomic(), connection.cursor() as cursor:
            with connection.execute_wrapper(lambda execute, *given: execute(*given)):
                cursor.execute("SAVEPOINT early")
                enqueue_on_commit(tasks.echo, "never")
            cursor.execute("rollback transaction to EARLY;")
            enqueue_on_commit(tasks.echo, "kept")
            cursor.execute('SAVEPOINT "early"')
            enqueue_on_commit(tasks.echo, "never")
            cursor.execute("ROLLBACK TO SAVEPOINT early")
        self.kit.run()
        assert tasks.ran == [("kept",)]

    def test_on_commit_notices_an_error_that_ends_the_transaction(self):
        connection = connections["default"]
        if connection.vendor == "sqlite":
            statement = "INSERT OR ROLLBACK INTO django_migrations (app) VALUES (NULL)"
        else:
            statement = "SELECT * FROM no_such_table"
        with transaction.atomic(), connection.cursor() as cursor:
            enqueue_on_commit(tasks.echo, "never")
            with self.assertRaises(DatabaseError):
                cursor.execute(statement)
        assert self.kit.jobs() == []

    def test_the_outbox_enqueues_what_commits_also_if_the_cluster_is_down_then(self):
        operation = create_outbox()
        with connections["b"].schema_editor() as editor:
            operation.code(None, editor)
        with transaction.atomic(using="b"):
            enqueue_in_transaction(tasks.echo, "at the commit", using="b")
            with transaction.atomic(using="b"):
                enqueue_in_transaction(tasks.echo, "never", using="b")
                transaction.set_rollback(True, using="b")
        down = mock.patch(
            "coord.workers.outbox.outbox.enqueue_rows", side_effect=Unavailable("down")
        )
        with down, self.assertLogs("coord.django"):
            enqueue_in_transaction(tasks.echo, "by the relay", using="b")
        assert len(self.kit.jobs()) == 1
        assert Relay(Outbox(get_app()), "django:b").run_once() == 2
        self.kit.run()
        assert tasks.ran == [("at the commit",), ("by the relay",)]


class PlainEnqueue(TransactionTestCase):
    databases = frozenset({"default", "b"})

    def test_on_commit_enqueues_after_the_commit_and_keeps_the_result_id(self):
        with with_options(enqueue="on_commit", databases=["default", "b"]):
            root.default_task_backend.discover()
            with Kit(get_app()) as kit:
                with transaction.atomic(using="b"):
                    result = tasks.own_id.using(
                        run_after=datetime(2026, 1, 9, tzinfo=UTC)
                    ).enqueue()
                    with transaction.atomic(using="b"):
                        tasks.echo.enqueue("never")
                        transaction.set_rollback(True, using="b")
                    assert (kit.jobs(), job_id_of(result)) == ([], None)
                assert tasks.own_id.get_result(result.id) == result
                assert [each.id for each in kit.jobs()] == [job_id_of(result)]
                kit.advance(days=8, hours=20)
                assert tasks.own_id.get_result(result.id).return_value == result.id

    def test_the_settings_restrict_the_outbox(self):
        with (
            with_options(enqueue="outbox", space="restricted/", outbox_queues=["mail"]),
            self.assertRaisesMessage(Misuse, "'default' is not in outbox_queues"),
        ):
            tasks.echo.enqueue()

    def test_strict_uses_an_outbox_for_the_queues_of_the_tasks(self):
        with with_tasks(QUEUES=[], OPTIONS={"strict": True, "space": "strict/"}):
            with mock.patch("coord.django.backend.take_shortcut", return_value=None) as sent:
                tasks.echo.enqueue()
            assert sent.call_count == 1
            with self.assertRaisesMessage(Misuse, "is not allowed to run from the queue stray"):
                tasks.echo.using(queue_name="stray").enqueue()

    def test_a_refused_row_does_not_leave_later_ones_to_the_relay(self):
        full = mock.patch("coord.django.shortcut.enqueue_ahead", return_value={"row": "no room"})
        with (
            with_options(enqueue="outbox", space="full/"),
            full as tried,
            self.assertLogs("coord.django"),
        ):
            tasks.echo.enqueue()
            tasks.echo.enqueue()
        assert tried.call_count == 2

    def test_a_program_that_ends_during_the_shortcut_does_not_warn(self):
        closed = Unavailable("the client was closed", ErrorCode.STOPPING)
        with (
            with_options(enqueue="outbox", space="ending/"),
            mock.patch("coord.django.shortcut.enqueue_ahead", side_effect=closed),
            self.assertLogs("coord.django") as logs,
        ):
            tasks.echo.enqueue()
        assert [each.levelname for each in logs.records] == ["INFO"]

    def test_the_outbox_does_not_wait_for_an_unresponsive_cluster(self):
        calls = []

        async def silent(*given, **_):
            calls.append(given)
            await asyncio.Event().wait()

        with with_options(enqueue="outbox"):
            with mock.patch("coord.django.shortcut.enqueue_ahead", silent), transaction.atomic():
                results = [tasks.echo.enqueue(number) for number in range(3)]
            assert (len(calls), job_id_of(results[0])) == (1, None)
            assert [tasks.echo.get_result(each.id) for each in results] == results
            assert Relay(Outbox(get_app()), "django:default").run_once() == 3
            assert [tasks.echo.get_result(each.id) for each in results] == results

    def test_a_large_commit_is_read_and_enqueued_in_batches(self):
        heard = []
        signals.task_enqueued.connect(note := lambda task_result, **_: heard.append(task_result))
        self.addCleanup(signals.task_enqueued.disconnect, note)
        with (
            with_options(enqueue="outbox", space=f"{settings.SCRATCH.name}.large/"),
            mock.patch.multiple("coord.django.shortcut", BATCH_ROWS=20, SHORTCUT_S=60),
            CaptureQueriesContext(connections["default"]) as queries,
        ):
            with transaction.atomic():
                with transaction.atomic():
                    tasks.echo.enqueue("never")
                    transaction.set_rollback(True)
                results = [tasks.echo.enqueue(number) for number in range(50)]
            assert sum("WHERE id IN" in each["sql"] for each in queries) == 3
            assert [each.id for each in heard] == [each.id for each in results]
            jobs = get_app().jobs.every("default", State.READY)
            assert [each.args["args"] for each in jobs] == [[number] for number in range(50)]

    def test_flush_deletes_the_rows_and_a_dump_has_none(self):
        with with_options(enqueue="outbox", space="flushed/"):
            tasks.echo.enqueue()
        call_command("dumpdata", stdout=(dump := io.StringIO()))
        assert (OutboxRow.objects.count(), "coord.outboxrow" in dump.getvalue()) == (1, False)
        call_command("flush", interactive=False, verbosity=0)
        assert OutboxRow.objects.count() == 0


class AtomicRequests(TestCase):
    def test_the_task_of_a_view_runs_once_within_the_transaction_of_a_test(self):
        tasks.ran.clear()
        with with_options(enqueue="outbox"):
            root.default_task_backend.discover()
            with Kit(get_app()) as kit:
                with self.captureOnCommitCallbacks(execute=True):
                    self.client.post("/order/")
                    kit.run()
                    assert tasks.ran == [("ordered",)]
                assert len(kit.jobs()) == 1


class StrictInKit(TestCase):
    def setUp(self):
        tasks.ran.clear()
        options = {"strict": True, "defaults": {"order": "one", "unique": Unique(policy="keep")}}
        self.enterContext(with_tasks(OPTIONS=options))
        root.default_task_backend.discover()

    def test_a_task_takes_the_path_of_production_within_the_transaction_of_a_test(self):
        with Kit(get_app()) as kit:
            with transaction.atomic():
                result = tasks.echo.enqueue("kept")
                with transaction.atomic():
                    tasks.echo.enqueue("never")
                    transaction.set_rollback(True)
                kit.run()
                assert (tasks.ran, OutboxRow.objects.count()) == ([], 1)
            assert tasks.echo.get_result(result.id).status == "READY"
            kit.run()
            assert (tasks.ran, OutboxRow.objects.count()) == ([("kept",)], 0)
            assert tasks.echo.get_result(result.id).status == "SUCCESSFUL"
            assert get_app().handle(result.id).status().state is State.DONE

    def test_a_view_finds_the_job_of_an_earlier_request(self):
        with Kit(app := get_app()) as kit:
            request = transaction.atomic()  # as with ATOMIC_REQUESTS
            with request:
                earlier = tasks.echo.enqueue("earlier")
            with request:
                tasks.echo.enqueue("never")
                assert app.handle(earlier.id).status().name == "shop.tasks.echo"
                transaction.set_rollback(True)
            tasks.echo.enqueue("later")
            kit.run()
            assert (tasks.ran, OutboxRow.objects.count()) == ([("earlier",), ("later",)], 0)

    def test_a_call_that_cannot_fit_is_refused_in_its_line(self):
        for send in (enqueue_on_commit, enqueue_in_transaction):
            with self.assertRaisesMessage(Misuse, f"write {send.__name__}(shop.tasks.echo, "):
                send(call_of(tasks.echo))
        for send in (type(tasks.fail).enqueue, enqueue_on_commit, enqueue_in_transaction, call_of):
            with self.assertRaisesMessage(BadArguments, "shop.tasks.fail: "):
                send(tasks.fail, hwo="own")
        assert OutboxRow.objects.count() == 0
        with Kit(get_app()) as kit:
            result = tasks.for_tenant.enqueue(2, tenant="a")  # which only its decorator takes
            kit.run()
            assert tasks.for_tenant.get_result(result.id).return_value == "aa"

    def test_a_task_between_the_steps_of_a_durable_function_is_enqueued_once(self):
        for mode in ("outbox", "on_commit", "immediate"):
            tasks.ran.clear()
            with self.subTest(mode), with_tasks(OPTIONS={"strict": True, "enqueue": mode}):
                root.default_task_backend.discover()

                @get_app().job
                def plain(flow: Flow):
                    tasks.echo.enqueue("plain")
                    flow.sleep(days=1)

                @get_app().job
                async def awaiting(flow: AsyncFlow):
                    await tasks.echo.aenqueue("async")
                    await flow.sleep(days=1)

                with Kit(get_app()) as kit:
                    handles = plain.enqueue(), awaiting.enqueue()
                    kit.advance(days=1)
                    assert [each.result() for each in handles] == [None, None]
                assert [tasks.ran.count((each,)) for each in ("plain", "async")] == [1, 1]

    def test_a_transaction_between_the_steps_of_a_durable_function_enqueues_nothing(self):
        for mode in ("outbox", "on_commit"):
            with self.subTest(mode), with_tasks(OPTIONS={"strict": True, "enqueue": mode}):
                root.default_task_backend.discover()

                @get_app().job(max_attempts=1)
                def order(flow: Flow):
                    with transaction.atomic():
                        tasks.echo.enqueue()

                with (
                    Kit(get_app(), check_flows=False),
                    self.assertRaisesMessage(JobFailed, "in a step"),
                ):
                    order.enqueue().result()
                assert tasks.ran == []

    def test_an_app_in_another_space_works_with_one_warning(self):
        billing = App(space="billing/")
        charge = billing.job(name="charge")(lambda order: order)
        with Kit(billing):
            with self.assertLogs("coord.django") as logs:
                rows = [enqueue_in_transaction(charge, order) for order in (7, 8)]
            assert ['database="django:default"' in line for line in logs.output] == [True]
            assert [billing.handle(row.id).result() for row in rows] == [7, 8]

    def test_an_eager_kit_runs_a_task_that_is_left_to_the_relay(self):
        with Kit(get_app(), eager=True):
            tasks.echo.enqueue("now")
            assert tasks.ran == [("now",)]

    async def test_a_coroutine_enqueues_through_the_outbox(self):
        async with AsyncKit(get_app()) as kit:
            await tasks.echo.aenqueue("async")
            assert await OutboxRow.objects.acount() == 1
            await kit.run()
        assert tasks.ran == [("async",)]


class StrictWithoutDatabase(SimpleTestCase):
    def test_a_task_passes_the_checks_of_the_outbox_and_is_bound_once(self):
        with with_tasks(OPTIONS={"strict": True, "outbox_queues": ["default"]}):
            root.default_task_backend.discover()
            with Kit(get_app()) as kit:
                with self.assertRaisesMessage(Misuse, "'mail' is not in outbox_queues"):
                    tasks.echo_async.enqueue(1)
                with mock.patch("coord.django.backend.misfit", wraps=misfit) as bound:
                    result = tasks.echo.enqueue()
                kit.run()
                assert (bound.call_count, tasks.echo.get_result(result.id).is_finished) == (1, True)


class OpenTransactions(TransactionTestCase):
    def setUp(self):
        self.enterContext(with_tasks(OPTIONS={"strict": True}))

    def test_a_transaction_that_is_left_open_fails_its_job_and_swallows_no_other(self):
        def write(name: str):
            if name == "atomic":
                transaction.atomic().__enter__()
            elif name == "begin":
                connections["default"].cursor().execute("BEGIN")
            User.objects.create(username=name)

        def plain(flow: Flow, name: str):
            flow.step(write, name)

        async def awaiting(flow: AsyncFlow, name: str):
            await flow.step(write, name)

        jobs = [get_app().job(max_attempts=1)(each) for each in (write, plain, awaiting)]
        with Kit(get_app()):
            for job in jobs:
                for name in ("atomic", "begin"):
                    with self.assertRaisesMessage(JobFailed, "database 'default' open"):
                        job.enqueue(name).result()
                job.enqueue(job.name).result()
        connections.close_all()
        assert {each.username for each in User.objects.all()} == {each.name for each in jobs}

    def test_a_step_is_refused_within_a_transaction_of_the_body(self):
        def write():
            User.objects.create(username="ann")

        @get_app().job(max_attempts=1)
        def order(flow: Flow):
            with transaction.atomic():
                flow.step(write)
                flow.sleep(days=1)  # which would roll the step back

        with Kit(get_app(), check_flows=False) as kit:
            handle = order.enqueue()
            kit.advance(days=1)
            with self.assertRaisesMessage(JobFailed, "put the transaction into the step"):
                handle.result()

    def test_a_step_may_be_within_the_transaction_of_a_hook_or_of_the_test(self):
        class Atomic(Hooks):
            def around_step(self, context, step):
                return transaction.atomic()

        def write():
            User.objects.create(username="ann")

        with with_tasks(OPTIONS={"strict": True, "hooks": [Atomic]}):

            @get_app().job(max_attempts=1)
            def order(flow: Flow):
                flow.step(write)

            with Kit(get_app()):
                handle = order.enqueue()
                with transaction.atomic():
                    handle.result()
        assert User.objects.count() == 1


class WithoutKit(SimpleTestCase):
    def test_a_task_reaches_a_cluster_only_if_the_test_names_it(self):
        with with_options(space=(space := f"{settings.SCRATCH.name}.stray/")), connect() as real:
            tasks.echo.enqueue()
            assert real.get(space, prefix=True).count == 0
            get_app().configure(os.environ["COORD_ENDPOINTS"])
            tasks.echo.enqueue()
            assert real.get(space, prefix=True).count > 0


class Admin(InKit, TestCase):
    def test_the_page_shows_superusers_the_queues_and_leads_to_the_console(self):
        self.ended(tasks.query.enqueue())  # which must not close the connection of this test
        self.kit.fail_next("shop.tasks.echo", ValueError("<b>"))
        self.ended(tasks.echo.enqueue())
        assert self.kit.counts()[State.DEAD] == 1
        assert self.client.get("/admin/coord/").status_code == 302
        self.client.force_login(User.objects.create(username="staff", is_staff=True))
        assert self.client.get("/admin/coord/").status_code == 403
        self.client.force_login(
            User.objects.create(username="root", is_staff=True, is_superuser=True)
        )
        self.assertContains(self.client.get("/admin/"), 'href="/admin/coord/"')
        page = self.client.get("/admin/coord/")
        self.assertContains(page, "shop.tasks.echo</a>: ValueError: &lt;b&gt;")
        self.assertContains(page, 'href="http://127.0.0.1:7480/"')

    def test_staff_with_the_permission_can_retry_and_cancel(self):
        self.kit.fail_next("shop.tasks.echo", ValueError("<b>"))
        dead = self.ended(tasks.echo.enqueue())
        later = tasks.echo.using(run_after=timedelta(days=1)).enqueue()
        user, jobs = User.objects.create(username="ann", is_staff=True), "/admin/coord/default/jobs"
        user.user_permissions.add(Permission.objects.get(codename="view_job"))
        self.client.force_login(user)
        self.assertContains(self.client.get("/admin/coord/default/queues/default/dead/"), dead.id)
        self.assertContains(self.client.get(f"{jobs}/{dead.id}/"), "ValueError: &lt;b&gt;")
        assert self.client.post(f"{jobs}/{dead.id}/", {"retry": ""}).status_code == 403
        user.user_permissions.add(Permission.objects.get(codename="change_job"))
        self.client.post(f"{jobs}/{dead.id}/", {"retry": ""})
        self.client.post(f"{jobs}/{later.id}/", {"cancel": ""})
        assert self.ended(dead).status == "SUCCESSFUL"
        assert self.ended(later).errors[0].traceback == "cancelled by ann"
        again = self.client.post(f"{jobs}/{dead.id}/", {"retry": ""}, follow=True)
        self.assertContains(again, "only dead jobs")

    def test_staff_are_told_that_a_retry_repeats_undone_work(self):
        self.client.force_login(User.objects.create_superuser("root"))
        self.kit.fail_next("shop.tasks.echo", ValueError())
        plain = self.ended(tasks.echo.enqueue())
        undone = tasks.refunded_order.enqueue()
        assert undone.wait().state is State.DEAD
        for result, count in ((plain, 0), (undone, 1)):
            url = f"/admin/coord/default/jobs/{result.id}/"
            self.assertContains(self.client.get(url), "If you retry it, it starts from", count)
            retried = self.client.post(url, {"retry": ""}, follow=True)
            self.assertContains(retried, "was undone, so it starts from the beginning", count)
        assert undone.wait().state is State.DEAD


class AdminWithOutbox(TestCase):
    databases = frozenset({"default", "b"})

    def test_the_page_counts_the_rows_and_the_migration_is_complete(self):
        call_command("makemigrations", "coord", check=True, dry_run=True, verbosity=0)
        self.client.force_login(User.objects.create_superuser("root"))
        with with_options(enqueue="outbox"):
            tasks.echo.enqueue()
            self.assertContains(self.client.get("/admin/coord/"), "1 row since")
