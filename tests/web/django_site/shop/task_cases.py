"""A task is a job like any other, and jobs follow transactions; run by Django's test runner."""

import functools
import json
import sys
from datetime import date, timedelta
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING
from unittest import mock

import attrs
import msgspec
from asgiref.sync import async_to_sync
from django.core import checks
from django.db import connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase
from shop.cases import START, with_tasks

from coord.django import call_of, get_app, job_options
from coord.django.framework import MAIN
from coord.django.models import OutboxRow
from coord.django.results import error_of
from coord.errors import Misuse
from coord.workers import (
    App,
    BadArguments,
    Context,
    DuplicateJob,
    Flow,
    Job,
    JobId,
    Kit,
    Limit,
    Order,
    Outbox,
    PipelineBuilder,
    State,
    Unique,
    UnknownJob,
    current_job,
    make_context,
)
from coord.workers.app.load import load_app
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions

if TYPE_CHECKING:
    from collections.abc import Sequence

GOLDEN = Path(__file__).parents[3] / "golden/django-tasks-level-8.json"
task = MAIN.root.task
ran = []


def passing_on(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function(*args, **kwargs)

    return call


@task
@job_options(
    limits=["customer.{customer}"],
    order=Order("sync.{customer}", on_dead="skip"),
    tags="customer:{customer}",
)
def sync(customer: str, pages: int = 1):
    ran.append((customer, pages))
    return pages


@task
@job_options(limits=["customer.{customer}"], unique=Unique(key=lambda customer: customer))
@passing_on
def decorated(customer):
    ran.append(customer)


@task
def customers():
    return ["acme", "zenith"]


@task
@job_options(unique=Unique())
def total(cents: "Sequence[int]"):
    return sum(cents)


@task
@job_options(unique=Unique())
def export(customer, pages=1, *, zipped=False):
    ran.append(customer)


@task
@job_options(unique=Unique(key="{customer}"))
@passing_on
def archive(customer):
    ran.append(customer)


@task
@job_options(name="remind", limits=["default"])
def remind(day: date, event: int = 0):
    ran.append((day, event))


@task
@job_options(max_attempts=2)
def fail():
    if current_job().attempt == 1:
        raise ExceptionGroup("two calls failed", [OSError(), OSError()])
    raise RuntimeError(
        'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1'
    )


class InNewApp:
    options = {"strict": True}  # noqa: RUF012

    def setUp(self):
        ran.clear()
        space = f"{self._testMethodName}/"
        self.enterContext(with_tasks(OPTIONS=self.options | {"space": space}))
        for each in (sync, decorated, customers, total, export, archive, remind, fail):
            each.get_backend().validate_task(each)
        self.app = get_app()

    def start(self):
        return self.enterContext(Kit(self.app, start=START.isoformat()))


class AsJobs(InNewApp, TestCase):
    def test_templates_use_the_parameters_however_they_are_passed(self):
        kit = self.start()
        results = [sync.enqueue("acme"), sync.enqueue(customer="acme"), decorated.enqueue("acme")]
        self.app.enqueue(call_of(sync, "acme", 2))
        kit.run()
        assert {job.ending.limits[0] for job in kit.jobs()} == {"customer.acme"}
        assert len(list(self.app.jobs.every(tag="customer:acme"))) == 3
        assert [each for each in ran if each != "acme"] == [("acme", 1), ("acme", 1), ("acme", 2)]
        passed = [sync.get_result(result.id) for result in results[:2]]
        assert [(each.args, each.kwargs) for each in passed] == [
            (["acme"], {}),
            ([], {"customer": "acme"}),
        ]

    def test_a_unique_key_is_the_same_in_both_stored_forms(self):
        kit = self.start()
        self.app.jobs.pause("default")
        for each, name, value in ((total, "cents", [1]), (decorated, "customer", "acme")):
            each.enqueue(value)
            kit.run()
            with self.assertRaises(DuplicateJob):
                self.app.enqueue(call_of(each, **{name: value}))

    def test_tasks_are_stages_that_take_each_others_results(self):
        night = PipelineBuilder("night")
        found = night.stage(customers)()
        synced = night.stage(sync)(found.each(), pages=3)
        summed = night.stage(total.using(priority=50))(synced.results())
        night.stage(decorated, after=summed)("last")
        assert ran == []
        kit = self.start()
        run = kit.pipelines.start(night.build())
        kit.run()
        assert (list(kit.pipelines.results(run, "total")), ran[-1]) == ([6], "last")
        assert "customer.last" in {each for job in kit.jobs() for each in job.ending.limits}

    def test_a_schedule_takes_a_task_and_its_arguments_are_edited_by_name(self):
        self.app.periodic(timedelta(hours=1), customers, name="declared")
        kit = self.start()
        self.app.schedule("s", timedelta(minutes=1), call_of(sync, "acme"))
        for args, expected in (({"pages": 2}, ("acme", 2)), ({"args": ["bolt"]}, ("bolt", 2))):
            self.app.schedules.edit("s", args=args)
            kit.advance(minutes=1)
            assert ran.pop() == expected

    def test_a_scheduled_task_waits_for_the_job_that_has_its_unique_key(self):
        kit = self.start()
        for each, args in (
            (export, ("acme", 2)),
            (export, ("acme", 1)),
            (archive, ("acme",)),
            (decorated, ("acme",)),
        ):
            held = each.using(run_after=START + timedelta(days=1)).enqueue(*args)
            self.app.schedule("s", timedelta(minutes=1), call_of(each, *args))
            kit.advance(minutes=2)
            assert ran == []
            self.app.jobs.cancel(held.id)
            kit.advance(seconds=30)
            assert set(ran) == {"acme"}
            self.app.schedules.remove("s")
            ran.clear()

    def test_a_command_without_the_application_computes_the_same_unique_key(self):
        name = export.module_path
        published = KnownFunctions(functions={name: self.app._find(name).parameters})
        catalog = Catalog(None, [published])
        call = catalog.call(name, {"zipped": True, "pages": 2, "customer": "acme"}, {})
        own = call_of(export, "acme", 2, zipped=True)
        assert call.new_job(0).job.unique == own.new_job(0).job.unique
        assert not catalog.warnings

    def test_passing_a_default_gives_the_same_key_as_omitting_it(self):
        calls = [
            call_of(export, "acme"),
            call_of(export, "acme", 1),
            call_of(export, customer="acme", zipped=False),
            call_of(export, "acme", 2),
        ]
        omitted, by_position, by_name, other = (call.new_job(0) for call in calls)
        assert omitted.job.unique == by_position.job.unique == by_name.job.unique
        assert other.job.unique != omitted.job.unique
        earlier = attrs.evolve(calls[1], defaults={}).new_job(0)  # as 0.11.0 has stored it
        assert by_position.legacy_unique[0] == earlier.job.unique != omitted.job.unique

    def test_a_schedule_with_packed_arguments_runs_until_it_is_declared_by_name(self):
        kit = self.start()
        packed = {"args": ["acme"], "kwargs": {}}
        assert call_of(sync, "acme").new_job(0).job.args == packed
        # As 0.11.0 stored it.
        with mock.patch("coord.django.task_app.by_name", side_effect=lambda stored: stored):
            self.app.schedule("s", timedelta(minutes=1), call_of(sync, "acme"))
        assert self.app.schedules.get("s").schedule.job.args == packed
        kit.advance(minutes=1)
        assert ran == [("acme", 1)]
        self.app.schedule("s", timedelta(minutes=1), call_of(sync, "acme"))
        assert self.app.schedules.get("s").schedule.job.args == {"customer": "acme"}

    def test_a_stage_that_lists_calls_fills_their_templates(self):
        night = PipelineBuilder("night")
        night.calls("all", [call_of(sync, "acme")])
        kit = self.start()
        kit.pipelines.start(night.build())
        kit.run()
        assert [job.ending.limits[0] for job in kit.jobs()] == ["customer.acme"]
        assert [job.tags for job in kit.jobs()] == [("customer:acme",)]

    def test_sheets_and_forms_get_the_parameters_and_options_of_a_task(self):
        catalog = Catalog(self.app)
        assert list(catalog.schema("remind")["properties"]) == ["day", "event"]
        call = catalog.call(
            "remind", catalog.read("remind", {"day": "2026-06-02", "event": "7"}), {}
        )
        assert (call.options.max_attempts, call.options.limits) == (1, ("default",))
        published = KnownFunctions(functions={"remind": self.app._find("remind").parameters})
        for each in (catalog, Catalog(None, [published])):
            each.call("remind", {"args": ["2026-06-02"], "kwargs": {}}, {})
            with self.assertRaisesMessage(BadArguments, "missing a required argument: 'day'"):
                each.call("remind", {"event": 7}, {})
        self.start()
        self.app.enqueue(call).result()
        assert ran == [("2026-06-02", 7)]  # JSON, as Django defines

    def test_jobs_spawn_tasks_and_durable_functions_run_them(self):
        @self.app.job
        def parent(ctx: Context):
            ctx.spawn(call_of(sync, "spawned"))

        @self.app.job
        def durable(flow: Flow):
            (child,) = flow.fan_out([call_of(total, [1, 2])], concurrency=1)
            return child.result(), flow.step(customers)

        kit = self.start()
        parent.enqueue()
        assert durable.enqueue().result() == [3, ["acme", "zenith"]]
        kit.run()
        assert ran == [("spawned", 1)]

    def test_a_mistaken_call_in_a_declaration_is_an_error(self):
        self.start()
        for declare in (
            lambda: self.app.periodic("0 8 * * *", remind.call("x"), name="morning"),
            lambda: self.app.schedule("s", "0 8 * * *", sync.call("x")),
            lambda: PipelineBuilder("p").calls("s", [sync.call("x")]),
            lambda: self.app.enqueue_many([sync.call("x")]),
        ):
            with self.assertRaisesMessage(Misuse, "write call_of(task, ...)"):
                declare()
        for send in (make_context().spawn, self.app.enqueue_many):
            ran.clear()
            with self.assertRaisesMessage(Misuse, "write call_of(task, ...)"):
                send(sync.call(name) for name in "abc")
            assert ran == [("a", 1)]
        with self.assertRaisesMessage(BadArguments, "unexpected keyword argument 'client'"):
            PipelineBuilder("p").stage(sync)("acme", client="x")

    def test_a_listed_limit_and_an_unresolved_annotation_cause_no_warning(self):
        self.app.declare_limit("default", Limit(concurrency=1))
        self.app.declare_limit("customer.*", Limit(concurrency=1))
        assert list(self.app._find_unmatched_names()) == []
        with self.assertNoLogs("coord.workers"):
            assert self.app._find(total.module_path).parameters.schema

    def test_a_task_runs_under_its_name_its_path_and_the_paths_that_import_it(self):
        old_module = ModuleType("shop.old")
        old_module.send_reminder = remind
        sys.modules["shop.old"] = old_module
        self.addCleanup(sys.modules.pop, "shop.old")
        kit = self.start()
        remind.enqueue("new")
        kit.run()
        assert [job.name for job in kit.jobs()] == ["remind"]
        for name in (remind.module_path, "shop.old.send_reminder"):
            job_id = self.app.jobs.enqueue("default", Job(name, {"args": [name], "kwargs": {}}))
            kit.run()
            assert (remind.get_result(job_id).status, ran[-1]) == ("SUCCESSFUL", (name, 0))

    def test_each_error_has_the_class_that_was_raised(self):
        kit = self.start()
        result = fail.enqueue()
        kit.advance(minutes=1)
        result.refresh()
        assert [error.exception_class for error in result.errors] == [ExceptionGroup, RuntimeError]

    def test_two_tasks_cannot_have_one_name(self):
        with self.assertRaisesMessage(MAIN.InvalidTask, "'remind' is already that of"):
            task(job_options(name="remind")(passing_on(with_tasks)))


class StoredForms(InNewApp, SimpleTestCase):
    golden = json.loads(GOLDEN.read_text())

    def read(self, name, kind):
        value = msgspec.convert(self.golden[name], kind)
        assert json.loads(msgspec.json.encode(value)) == self.golden[name]
        return value

    def test_stored_attempts_have_the_classes_of_their_errors(self):
        errors = [error_of(fail, attempt) for attempt in self.read("dead job", Job).history]
        assert [error.exception_class for error in errors] == [ExceptionGroup, RuntimeError]

    def test_published_tasks_have_their_aliases_and_unique_keys(self):
        published = self.read("functions", KnownFunctions)
        aliases = [name for name, each in published.functions.items() if each.is_alias]
        assert aliases == [remind.module_path]
        args = {"zipped": True, "pages": 2, "customer": "acme"}
        catalog = Catalog(None, [published])
        calls = catalog.call(export.module_path, args, {}), call_of(export, "acme", 2, zipped=True)
        assert {call.new_job(0).job.unique for call in calls} == {self.golden["unique key"]}


class JobsInTransactions(InNewApp, TransactionTestCase):
    options = {}  # noqa: RUF012

    def setUp(self):
        super().setUp()
        self.charge = self.app.job(name="charge")(lambda order: ran.append(order) or order)
        self.kit = self.start()

    def enqueue_one(self, name):
        sync.enqueue(name)

    ran_one = ("kept", 1)

    def test_work_is_enqueued_if_and_only_if_its_transaction_commits(self):
        def order(name):
            self.enqueue_one(name)
            async_to_sync(self.charge.enqueue_async)(f"{name} async")
            return self.app.enqueue_many([self.charge.call(name)])[0]

        with transaction.atomic():
            withdrawn = order("withdrawn")
            transaction.set_rollback(True)
        with transaction.atomic():
            kept = order("kept")
            assert self.kit.jobs() == []
        assert [each.result() for each in self.app.results([kept])] == ["kept"]
        self.kit.run()
        assert set(ran) == {self.ran_one, "kept", "kept async"}
        with self.assertRaises(UnknownJob):
            withdrawn.result()

    def test_a_handle_works_only_after_the_commit_and_its_id_can_be_saved(self):
        with transaction.atomic():
            handle = self.charge.enqueue(7)
            for use in (handle.result, handle.status, handle.cancel):
                with self.assertRaisesMessage(Misuse, "only when its transaction commits"):
                    use()
        with transaction.atomic():
            assert handle.result(timeout=5) == 7
        assert self.app.handle(handle.id).status().state is State.DONE

    def test_outside_a_transaction_a_job_is_enqueued_immediately(self):
        assert isinstance(self.charge.enqueue(1).id, JobId)
        assert len(self.kit.jobs()) == 1


class JobsOnCommit(JobsInTransactions):
    options = {"enqueue": "on_commit"}  # noqa: RUF012


class JobsOfPlainApp(JobsInTransactions):
    """An `App` in the backend's space shares its outbox."""

    uses_outbox = True

    def setUp(self):
        InNewApp.setUp(self)
        self.app = self.make_app(get_app().places.space)
        self.charge = self.app.job(name="charge")(lambda order: ran.append(order) or order)
        self.kit = self.start()

    def make_app(self, space):
        return App(space=space)

    def enqueue_one(self, name):
        self.charge.enqueue(f"{name} one")

    ran_one = "kept one"

    def test_the_job_has_a_row_only_if_its_workers_relay_it(self):
        with transaction.atomic():
            self.charge.enqueue(7)
            assert OutboxRow.objects.exists() == self.uses_outbox
        module = ModuleType("plain")
        module.app = self.make_app(get_app().places.space)
        with mock.patch.dict(sys.modules, plain=module):
            outboxes = load_app("plain:app")._outboxes
            assert any(outbox._is_declared for outbox in outboxes) == self.uses_outbox


class JobsOfOtherSpace(JobsOfPlainApp):
    uses_outbox = False

    def make_app(self, space):
        return App(space="billing/")


class JobsOfStrictApp(JobsOfPlainApp):
    uses_outbox = False

    def make_app(self, space):
        return App(space=space, strict=True)


class JobsOfAppWithOutbox(JobsOfPlainApp):
    def make_app(self, space):
        return Outbox(App(space="billing/"), database="django:default").app


class OrderedJobs(InNewApp, TransactionTestCase):
    options = {}  # noqa: RUF012

    def test_a_job_does_not_overtake_the_row_of_an_earlier_transaction(self):
        note = self.app.job(name="note", order="notes")(lambda text: ran.append(text))
        self.start()
        with transaction.atomic():
            note.enqueue("first")
        note.enqueue("second").result()
        assert ran == ["first", "second"]

    def test_a_job_follows_a_transaction_without_autocommit(self):
        note = self.app.job(name="note")(lambda text: ran.append(text))
        kit = self.start()
        transaction.set_autocommit(False)
        try:
            note.enqueue("never")
            transaction.rollback()
            note.enqueue("kept")
            transaction.commit()
        finally:
            transaction.set_autocommit(True)
        kit.run()
        assert ran == ["kept"]


class MissingTable(InNewApp, SimpleTestCase):
    databases = frozenset({"default"})

    def test_the_check_of_the_database_names_the_command(self):
        def found():
            return [each.msg for each in checks.run_checks(databases=["default"])]

        assert found() == []
        with mock.patch.object(
            connections["default"].introspection, "table_names", return_value=[]
        ):
            (message,) = found()
        assert message.endswith("run `python manage.py migrate`")
