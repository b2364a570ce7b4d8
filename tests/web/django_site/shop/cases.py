"""What Django promises of a backend, and what coord adds; run by Django's own test runner."""

import dataclasses
import socket
import unittest
from datetime import UTC, datetime, timedelta
from unittest import mock

import django
from django.conf import settings
from django.contrib.auth.models import User
from django.core import checks
from django.db import connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings
from shop import tasks

from coord.django import (
    Backend,
    call_of,
    create_outbox,
    enqueue_in_transaction,
    enqueue_on_commit,
    get_app,
)  # fmt: skip
from coord.django.framework import InvalidTask, exceptions, root, signals
from coord.errors import Unavailable
from coord.workers import AsyncKit, DuplicateJob, Encryption, JobFailed, Kit, Outbox, Relay, State

START = datetime.now(UTC).replace(microsecond=0)


def with_tasks(**changes):
    return override_settings(TASKS={"default": settings.TASKS["default"] | changes})


class InKit:
    def setUp(self):
        tasks.ran.clear()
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
            assert logs.records[0].exc_info[0] is kind
            assert tasks.fail.get_result(result.id).args == [how]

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

    @unittest.skipIf(django.VERSION < (6, 1), "the decorator passes options on from Django 6.1")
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
        other = tasks.query_in_thread.options(delay_ms=1000).enqueue().id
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

    def test_tasks_run_by_priority_and_not_before_their_time(self):
        get_app().jobs.pause("default")
        later = tasks.echo.using(run_after=START + timedelta(hours=1), priority=100).enqueue(
            "later"
        )
        for priority in (0, -100, 20, 100, 0):
            tasks.echo.using(priority=priority).enqueue(priority)
        get_app().jobs.resume("default")
        assert self.ended(later).status == "READY"
        self.kit.advance(hours=1)
        assert tasks.ran == [(100,), (20,), (0,), (0,), (-100,), ("later",)]
        assert tasks.echo.get_result(later.id).task == later.task

    def test_what_cannot_run_is_refused_by_the_caller(self):
        with self.assertRaises(TypeError):
            tasks.echo.enqueue({1})
        with with_tasks(QUEUES=["mail"]), self.assertRaisesMessage(InvalidTask, "not valid"):
            tasks.echo.enqueue()
        with with_tasks(QUEUES=[]):
            assert len(tasks.echo.using(queue_name="q" * 41).enqueue().id) == 63
            with self.assertRaisesMessage(InvalidTask, "at most 41 characters"):
                root.task(queue_name="q" * 42)(tasks.echo.func)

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

    def test_the_checks_name_wrong_settings_without_connecting(self):
        def found():
            with mock.patch.object(socket, "socket", side_effect=AssertionError):
                return [each.id for each in checks.run_checks() if each.id.startswith("coord")]

        assert found() == []
        with with_tasks(QUEUES=["a b"], OPTIONS={"endpoints": "tcp://host:port"}):
            assert sorted(found()) == ["coord.E003", "coord.E004"], found()
        with with_tasks(OPTIONS={"endpoint": ""}):
            assert found() == ["coord.E003"]
        with self.modify_settings(INSTALLED_APPS={"remove": "coord.django"}):
            assert found() == ["coord.E001"]


class Transactions(InKit, TransactionTestCase):
    databases = frozenset({"default", "b"})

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
        with connections["b"].schema_editor() as editor:
            operation.reverse_code(None, editor)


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
