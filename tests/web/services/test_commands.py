"""`coord_worker` and the plugin for pytest, in real processes."""

import os
import shutil
import signal
import socket
import textwrap

from coord.testing.local_cluster import wait_for
from coord.workers import App, Job, State
from tests.waiting import until
from tests.web.test_django import SITE
from tests.web.test_telemetry import WORKER, lines


def test_a_task_that_is_cut_off_by_a_deploy_does_not_begin_again(
    start, manage, environment, endpoints, tmp_path
):
    more, sent = {"ENQUEUE": "outbox", "QUEUES": ""}, tmp_path / "sent"
    manage("migrate", "coord")
    worker = start(str(SITE / "manage.py"), "coord_worker", "--", "-c1", "--grace=0", **more)
    enqueue = "from shop.tasks import *; newsletter.using(queue_name='any').enqueue()"
    manage("shell", "-c", enqueue, **more, COORD_ENDPOINTS=f"ipc://{tmp_path}/down")
    wait_for(lambda: sent.exists() and sent.read_text(), 200, (tmp_path / "log").read_text)
    worker.terminate()
    log = (tmp_path / "log").read_text
    until(lambda: "waiting for jobs that cannot run again" in log(), log)
    worker.terminate()
    assert worker.wait() == 0
    assert sent.read_text() == f"{environment['PYTHONPATH']} True\n"
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        (dead,) = app.jobs.every("any", State.DEAD)
        assert "not restartable" in dead.job.history[-1].cause
        assert [each.schedule.name for each in app.schedules.list()] == ["shop.tasks.own_id"]


def test_a_reload_of_coord_worker_follows_a_link_to_the_next_release(start, endpoints, tmp_path):
    link = tmp_path / "app"
    for name in ("one", "two"):
        shutil.copytree(SITE, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
        with (tmp_path / name / "manage.py").open("a") as script:
            script.write(f"sys.release = {name!r}\n")
        (tmp_path / name / "release.py").write_text(
            "import sys\nfrom coord.django import get_app\n"
            f"@get_app().job\ndef release(): return [{name!r}, sys.release]\n"
        )
    link.symlink_to("one")
    log = (tmp_path / "log").read_text
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        App(endpoints, space=f"{tmp_path.name}/") as app,
    ):
        manager.bind(str(tmp_path / "notify"))
        service = {"NOTIFY_SOCKET": manager.getsockname(), "PWD": str(link)}
        command = ("manage.py", "coord_worker", "--no-relay", "--no-schedules", "--")
        worker = start(*command, "-c1", "--include=release", cwd=link, **service)

        @app.job
        def release(): ...

        assert release.enqueue().result(timeout=200) == ["one", "one"]
        link.unlink()
        link.symlink_to("two")
        worker.send_signal(signal.SIGHUP)
        wait_for(lambda: "the new release is running" in log(), 200, log)
        assert release.enqueue().result(timeout=200) == ["two", "two"]


# Version 2.5.1 implements only `load_module`, which Python 3.15 no longer calls.
REPAIR_LOADER = """
from configurations.importer import ConfigurationLoader

def exec_module(self, module):
    self.spec.loader.exec_module(module)
    self.load_module(module.__name__)

ConfigurationLoader.create_module = lambda self, spec: None
ConfigurationLoader.exec_module = exec_module
"""


def test_call_command_returns_also_with_django_configurations(start, environment, tmp_path):
    (tmp_path / "startup").mkdir()
    (tmp_path / "startup/sitecustomize.py").write_text(REPAIR_LOADER)
    environment["PYTHONPATH"] += f"{os.pathsep}{tmp_path / 'startup'}"
    (tmp_path / "classes.py").write_text(
        "import configurations, shop.settings as base\n"
        "names = {name: value for name, value in vars(base).items() if name.isupper()}\n"
        "Dev = type('Dev', (configurations.Configuration,), names)\n"
    )
    script = f"""if True:
        import sys, configurations
        sys.path.append({str(SITE)!r})
        configurations.setup()
        from django.core.management import call_command
        from shop.tasks import publish
        call_command("migrate", "coord")
        results = [publish.enqueue(price) for price in (1, 2, 3)]
        call_command("coord_worker", "--", "-c1", until_empty=True)
        print("the last is", publish.get_result(results[-1].id).status)
    """
    start(
        "-c", script, DJANGO_SETTINGS_MODULE="classes", DJANGO_CONFIGURATION="Dev", ENQUEUE="outbox"
    ).wait(300)
    assert "the last is SUCCESSFUL" in (tmp_path / "log").read_text()
    assert (tmp_path / "published").read_text().endswith("3 ")


def test_tasks_are_found_in_the_modules_of_a_package(manage, tmp_path):
    package = tmp_path / "blog/tasks"
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "absent.py").write_text("import what_is_not_installed")
    (package / "mail.py").write_text(
        "from shop.tasks import *\n@periodic('0 3 * * *')\n@task\ndef send(): ..."
    )
    (tmp_path / "own.py").write_text("from shop.settings import *\nINSTALLED_APPS += ['blog']")
    manage("coord_schedules", f"--pythonpath={tmp_path}", "--settings=own")
    log = (tmp_path / "log").read_text()
    assert "blog.tasks.mail.send: add" in log
    assert "its tasks will not run: blog.tasks.absent" in log


def test_a_job_that_is_killed_after_its_neighbour_does_not_begin_again(start, endpoints, tmp_path):
    start(*WORKER, "-c2", "--ttl=30")
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        for limit_ms in (3000, 500):
            app.jobs.enqueue("default", Job("hang_once", attempts_max=1, hard_limit_ms=limit_ms))
        until(lambda: len(lines(tmp_path / "event")) == 2, (tmp_path / "log").read_text)
        assert app.jobs.counts("default")[State.DEAD] == 2


def test_the_plugin_gives_a_kit_and_guards_the_cluster(start, tmp_path):
    cases = """
        import contextlib, pytest
        from shop.tasks import echo, query

        def test_with_database(db, kit):
            result = query.enqueue()
            kit.run()
            assert query.get_result(result.id).status == "SUCCESSFUL"

        def test_without_database(kit):
            result = echo.enqueue(1)
            kit.run()
            assert echo.get_result(result.id).return_value == [[1], {}]

        def test_forgetful(transactional_db):
            with contextlib.suppress(Exception):
                echo.enqueue()

        @pytest.mark.coord_cluster
        def test_on_purpose(transactional_db):
            echo.enqueue()
    """
    (tmp_path / "test_shop.py").write_text(textwrap.dedent(cases))
    (tmp_path / "pytest.ini").write_text(
        f"[pytest]\npythonpath = {SITE}\nDJANGO_SETTINGS_MODULE = shop.settings\n"
        "coord_app = coord.django.backends:default\n"
    )
    start("-m", "pytest", "-q", ENQUEUE="outbox").wait(300)
    log = (tmp_path / "log").read_text()
    assert "4 passed, 1 error" in log, log
    assert "ERROR test_shop.py::test_forgetful" in log


CHECK = """
from django.core import checks
from shop.settings import *

@checks.register
def check_mail(**kwargs):
    from django.db import connection
    connection.ensure_connection()
    return [checks.{level}("there is no mail server", id="shop.X001")]
"""


def start_as_in_the_guide(start, tmp_path, level, module="backends"):
    (tmp_path / "mail_settings.py").write_text(CHECK.format(level=level))
    command = f"-m coord worker start -A coord.django.{module}:default -Q * --preload -c2"
    paths = f"{tmp_path}:{SITE}"
    variables = {"DJANGO_SETTINGS_MODULE": "mail_settings", "PYTHONPATH": paths}
    return start(*command.split(), "--until-empty", **variables)


def test_a_service_file_that_names_the_removed_module_fails(start, tmp_path):
    assert start_as_in_the_guide(start, tmp_path, "Warning", "checked").wait(300) == 2
    assert "No module named 'coord.django.checked'" in (tmp_path / "log").read_text()


def test_a_failed_system_check_stops_the_start_and_is_named(start, tmp_path):
    assert start_as_in_the_guide(start, tmp_path, "Error").wait(300) == 2
    log = (tmp_path / "log").read_text()
    assert "(shop.X001) there is no mail server" in log
    assert "system checks have failed" in log.splitlines()[-1]
    assert "cannot import" not in log
    assert "Traceback" not in log


def test_a_worker_starts_despite_a_warning(start, endpoints, tmp_path):
    assert start_as_in_the_guide(start, tmp_path, "Warning").wait(300) == 0
    log = (tmp_path / "log").read_text()
    assert log.count("shop.X001") == 1
    assert "cannot preload" not in log
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        assert [each.schedule.name for each in app.schedules.list()] == ["shop.tasks.own_id"]
