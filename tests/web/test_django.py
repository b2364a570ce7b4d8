"""The Django project beside this file: its own cases, and real workers."""

import textwrap
from contextlib import closing
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster
from coord.workers import App, Job, State

pytestmark = pytest.mark.integration
SITE = Path(__file__).with_name("django_site")


def test_the_backend_passes_its_cases(manage, tmp_path):
    manage("test", "shop.cases")
    assert "Ran 60 tests" in (tmp_path / "log").read_text()


def test_a_task_is_a_job_like_any_other(manage, tmp_path):
    manage("test", "shop.task_cases")
    assert "Ran 43 tests" in (tmp_path / "log").read_text()


@pytest.mark.parametrize("database", ["sqlite", "postgresql"])
def test_starts_and_signals_follow_transactions(manage, server, tmp_path, database):
    port = "" if database == "sqlite" else str(server(database).port)
    manage("test", "--noinput", "shop.operation_cases", POSTGRES_PORT=port)
    assert "Ran 38 tests" in (tmp_path / "log").read_text()


def test_a_data_migration_can_enqueue_and_an_earlier_enqueue_names_the_remedy(start, tmp_path):
    (tmp_path / "accounts/migrations").mkdir(parents=True)
    (tmp_path / "accounts/migrations/__init__.py").touch()
    (tmp_path / "accounts/migrations/0001_initial.py").write_text(
        "from django.db import migrations\nfrom __main__ import index\n"
        "class Migration(migrations.Migration):\n"
        "    operations = [migrations.RunPython(lambda *_: index.enqueue())]\n"
    )
    script = f"""
        import django, pytest
        from django.conf import settings
        from django.core.management import call_command
        from coord import Misuse
        options = dict(space="{tmp_path.name}/")
        settings.configure(
            INSTALLED_APPS=["coord.django", "accounts"],
            DATABASES=dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME="db")),
            TASKS=dict(default=dict(BACKEND="coord.django.Backend", OPTIONS=options)),
        )
        django.setup()
        from coord.django.framework import MAIN
        from coord.django.models import OutboxRow

        @MAIN.base.task
        def index(): ...

        with pytest.raises(Misuse, match="run `python manage.py migrate`"):
            index.enqueue()
        call_command("migrate", skip_checks=True)
        assert OutboxRow.objects.count() == 1
    """
    assert start("-c", textwrap.dedent(script)).wait() == 0, (tmp_path / "log").read_text()


def test_a_plain_app_follows_transactions_without_any_setting_for_coord(start, tmp_path):
    script = """
        import django
        from django.conf import settings
        from django.db import transaction
        from coord.workers import App, Kit
        app = App()
        charge = app.job(name="charge")(lambda order: order)
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        settings.configure(DATABASES={"default": database})
        django.setup()
        with Kit(app) as kit:
            for order in ("withdrawn", "kept"):
                with transaction.atomic():
                    handle = charge.enqueue(order)
                    transaction.set_rollback(order == "withdrawn")
            assert handle.result() == "kept"
            assert len(kit.jobs()) == 1
    """
    assert start("-c", textwrap.dedent(script)).wait() == 0, (tmp_path / "log").read_text()


def test_a_plain_app_does_not_let_a_transaction_commit_without_its_job(start, tmp_path):
    script = f"""
        import django, pytest
        from django.conf import settings
        from django.db import connection, transaction
        from coord import Unavailable
        from coord.workers import App
        app = App(endpoints="ipc://{tmp_path}/down", timeout=1)
        charge = app.job(name="charge")(lambda: None)
        database = dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")
        settings.configure(DATABASES=dict(default=database))
        django.setup()
        with pytest.raises(Unavailable), transaction.atomic():
            connection.cursor().execute("CREATE TABLE orders (id INT)")
            charge.enqueue()
        assert connection.introspection.table_names() == []
    """
    assert start("-c", textwrap.dedent(script)).wait() == 0, (tmp_path / "log").read_text()


@pytest.mark.parametrize("case", ["loop_in_a_view", "task_after_its_request"])
def test_a_coroutine_enqueues_although_its_sync_thread_takes_no_calls(start, tmp_path, case):
    script = f"""
        import asyncio, django
        from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
        from django.conf import settings
        from django.core.management import call_command
        settings.configure(
            INSTALLED_APPS=["coord.django"],
            DATABASES=dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME="db")),
            TASKS=dict(default=dict(BACKEND="coord.django.Backend")),
        )
        django.setup()
        call_command("migrate", skip_checks=True)
        from coord.django import get_app
        from coord.django.framework import MAIN
        from coord.django.models import OutboxRow
        from coord.workers import App
        get_app().configure(space="{tmp_path.name}/")
        apps = get_app(), App(space="{tmp_path.name}/")
        jobs = [app.job(name="book", order="account")(lambda: None) for app in apps]

        @MAIN.base.task
        def mail(): ...

        async def enqueue():
            async with asyncio.timeout(30):
                for job in jobs:
                    await job.enqueue_async()
                await mail.aenqueue()

        async def loop_in_a_view():
            async with ThreadSensitiveContext():
                await sync_to_async(lambda: asyncio.run(enqueue()))()

        async def task_after_its_request():
            has_ended = asyncio.Event()

            async def enqueue_later():
                await has_ended.wait()
                await enqueue()

            async def view():
                return [asyncio.create_task(enqueue_later())]

            (background_task,) = await sync_to_async(lambda: async_to_sync(view)())()
            has_ended.set()
            await background_task

        asyncio.run({case}())
        assert OutboxRow.objects.count() == 3
    """
    assert start("-c", textwrap.dedent(script)).wait() == 0, (tmp_path / "log").read_text()


def test_a_plain_app_keeps_its_jobs_if_the_cluster_fails_before_the_commit(start, tmp_path):
    script = """
        import logging, os, signal, sys, django
        from django.conf import settings
        from django.db import transaction
        from coord.workers import App, State
        member = int(sys.argv[2])
        app = App(endpoints=sys.argv[1], timeout=2)
        charge = app.job(name="charge")(lambda order: None)
        database = dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")
        settings.configure(DATABASES=dict(default=database))
        django.setup()
        # The outage ends only after a request has failed.
        logging.getLogger("coord.django").addFilter(lambda _: os.kill(member, signal.SIGCONT))
        try:
            with transaction.atomic():
                handles = [charge.enqueue(order) for order in (1, 2)]
                os.kill(member, signal.SIGSTOP)
        finally:
            os.kill(member, signal.SIGCONT)
        assert [handle.status().state for handle in handles] == [State.READY] * 2
    """
    (tmp_path / "cluster").mkdir()
    with started_cluster(tmp_path / "cluster", nodes=1) as cluster:
        member = str(cluster.pid(cluster.leader))
        code = start("-c", textwrap.dedent(script), cluster.endpoints, member).wait()
    assert code == 0, (tmp_path / "log").read_text()


def test_a_worker_starts_only_after_the_migration(start, manage, tmp_path):
    script = str(SITE / "manage.py")
    app = "coord.django.backends:default"
    worker = ("-m", "coord.cli", "worker", "start", "-A", app, "-c1", "--until-empty")
    site = {"cwd": SITE, "DJANGO_SETTINGS_MODULE": "shop.settings", "ENQUEUE": "outbox"}
    for command in (worker, (script, "check", "--database", "default")):
        assert start(*command, **site).wait() != 0
        assert "run `python manage.py migrate`" in (tmp_path / "log").read_text()
        (tmp_path / "log").unlink()
    manage("migrate", ENQUEUE="outbox")
    assert start(*worker, **site).wait() == 0, (tmp_path / "log").read_text()


def test_a_task_may_have_an_annotation_that_only_type_checkers_know(manage, tmp_path):
    source = """
        from coord.django import get_app, job_options
        from coord.django.framework import MAIN
        from coord.workers import Kit, Unique
        @MAIN.root.task
        @job_options(unique=Unique())
        def total(cents: Sequence[int]) -> Money:
            return sum(cents)
        with Kit(get_app()):
            assert get_app().handle(total.enqueue([1, 2]).id).result() == 3
    """
    (tmp_path / "typed.py").write_text(textwrap.dedent(source))
    manage("shell", "-c", "import sys; sys.path += ['.']; import typed")


def test_declaring_a_task_opens_no_socket_even_before_django_is_set_up(start, tmp_path):
    script = """
        import sys
        sys.addaudithook(lambda event, _: event == "socket.__new__" and sys.exit("a socket"))
        from coord.django.framework import MAIN
        @MAIN.root.task
        def early(): ...
    """
    process = start("-c", textwrap.dedent(script), cwd=SITE, DJANGO_SETTINGS_MODULE="shop.settings")
    assert process.wait() == 0, (tmp_path / "log").read_text()


def test_a_task_takes_a_rendered_template_and_other_subclasses_of_plain_types(manage):
    script = """
        from django.template import Context, Engine
        from coord.django import get_app
        from coord.workers import Kit
        from shop.tasks import fail
        html = Engine().from_string("<b>{{ name }}</b>").render(Context({"name": "Ann"}))
        class Cents(int): ...
        class Share(float): ...
        with Kit(get_app()):
            made = fail.enqueue({"body": html, "sums": (Cents(5), Share(0.5), True, None)})
            (stored,) = fail.get_result(made.id).args
        assert repr(stored) == repr({"body": "<b>Ann</b>", "sums": [5, 0.5, True, None]})
    """
    manage("shell", "-c", textwrap.dedent(script))


def test_a_worker_runs_what_is_there_and_another_process_reads_the_results(manage, tmp_path):
    enqueue = """
        from shop.tasks import *
        last = [each.enqueue() for each in [query] * 20][-1]
        made = last, query_async.enqueue(), fail.enqueue("interrupt")
        open("ids", "w").write(" ".join(each.id for each in made))
    """
    read = """
        from coord.django.framework import MAIN
        ids = open("ids").read().split()
        last, coroutine, failed = map(MAIN.root.default_task_backend.get_result, ids)
        assert (last.return_value, coroutine.return_value) == (1, 1)  # queries of this job alone
        assert (failed.task.name, failed.args) == ("fail", ["interrupt"])
        assert failed.errors[0].exception_class is KeyboardInterrupt
    """
    manage("shell", "-c", textwrap.dedent(enqueue))
    manage("coord_worker", "--until-empty", "--", "--slots", "1")
    manage("shell", "-c", textwrap.dedent(read))
    assert "21 done, 1 dead" in (tmp_path / "log").read_text()
    assert (tmp_path / "log").read_text().count("in fail\n") == 1  # its traceback


def test_a_hung_task_continues_from_its_checkpoint(manage, tmp_path):
    source = """
        import threading
        from coord.django import job_options
        from coord.django.framework import MAIN
        from coord.workers import current_job
        @MAIN.root.task
        @job_options(max_attempts=5, progress_timeout=1)
        def convert():
            if current_job().position is None:
                current_job().checkpoint(7)
                threading.Event().wait()
    """
    (tmp_path / "hanging.py").write_text(textwrap.dedent(source))
    manage(
        "shell", "-c", "import sys; sys.path += ['.']; import hanging; hanging.convert.enqueue()"
    )
    manage("coord_worker", "--", "--slots", "1", "--max-jobs", "2", "--include", "hanging")
    log = (tmp_path / "log").read_text()
    assert "progress timeout of 1000 ms exceeded" in log
    assert "1 done, 1 to be retried" in log


@pytest.mark.parametrize("pool", ["", "pool"])
def test_jobs_of_all_kinds_continue_after_the_server_has_ended_their_connections(
    start, server, endpoints, tmp_path, pool
):
    if pool:
        pytest.importorskip("psycopg_pool")
    database = server("postgresql")
    start(
        str(SITE / "manage.py"),
        "coord_worker",
        "--no-reload",
        "--",
        "-c",
        "1",
        POSTGRES_PORT=str(database.port),
        POOL=pool,
    )
    empty: dict[str, object] = {"args": [], "kwargs": {}}
    jobs = [Job(f"shop.tasks.{name}", empty, attempts_max=1) for name in ("query", "query_async")]
    jobs += [Job(name, attempts_max=1) for name in ("query_in_thread", "query_in_step")]
    with App(endpoints, space=f"{tmp_path.name}/") as app, closing(database.connect()) as own:
        own.autocommit = True
        for _ in range(2):
            endings = [app.handle(app.jobs.enqueue("default", job)).wait(60) for job in jobs]
            assert [(each.state, each.cause) for each in endings] == [(State.DONE, "")] * 4
            ended = own.execute(
                "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
                " WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'"
            )
            assert ended.rowcount >= 2


def test_the_checks_run_even_if_nothing_has_imported_a_task(start, tmp_path):
    script = """
        from django.conf import settings
        from django.core.management import execute_from_command_line
        backend = {"BACKEND": "coord.django.Backend", "QUEUES": ["a b"]}
        settings.configure(
            INSTALLED_APPS=["coord.django"],
            DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}},
            TASKS={"default": backend},
        )
        execute_from_command_line(["manage.py", "check"])
    """
    assert start("-c", textwrap.dedent(script)).wait() == 1
    assert (tmp_path / "log").read_text().count("coord.E004") == 1
