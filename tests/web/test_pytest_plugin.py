"""The guard of the plugin for pytest, in a project of its own."""

import pytest

pytestmark = pytest.mark.integration
CASES = """
import contextlib, os, pytest
from coord.workers import App

app = App(space=os.path.basename(os.environ["SCRATCH"]) + "/")
ship = app.job(name="ship")(lambda: 1)

@pytest.fixture(scope="module")
def orders():
    with contextlib.suppress(Exception):
        ship.enqueue()

def test_forgetful(orders): ...

def test_in_the_kit(kit):
    assert ship.enqueue().result() == 1

@pytest.mark.coord_cluster
def test_nothing_has_arrived():
    assert not app.jobs.queues()
"""


def test_the_guard_covers_fixtures_that_tests_share(start, tmp_path):
    (tmp_path / "test_shop.py").write_text(CASES)
    (tmp_path / "pytest.ini").write_text("[pytest]\ncoord_app = test_shop:app\n")
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert "3 passed, 1 error" in log, log
    assert "ERROR test_shop.py::test_forgetful" in log


SHOP = """
import os
from coord.workers import App

app = App(space=os.path.basename(os.environ["SCRATCH"]) + "/")
ship = app.job(name="ship")(lambda: {}["tea"])
app.schedule("billing", "* * * * *", ship.call())
"""
TESTS = """
import pytest
from shop import app, ship

def test_forgetful(kit):
    ship.enqueue()

@pytest.mark.coord_cluster
def test_nothing_has_arrived():
    assert not app.schedules.list()
"""


@pytest.mark.parametrize(
    ("checks", "end"), [("coord_check_failures = false", "2 passed"), ("", "1 failed, 1 passed")]
)
def test_imports_reach_no_cluster_and_unnoticed_failures_are_shown(start, tmp_path, checks, end):
    settings = f"[pytest]\ncoord_app = shop\ncoord_eager = true\n{checks}"
    files = {"shop.py": SHOP, "conftest.py": "import shop", "test_shop.py": TESTS}
    for name, text in {**files, "pytest.ini": settings}.items():
        (tmp_path / name).write_text(text)
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert f"{end} in" in log, log
    assert "has failed and is waiting for a retry: KeyError: 'tea'" in log
    assert 'shop.py", line' in log


WITHOUT_SETTINGS = """
import pytest
from coord.workers import Kit
from shop import app, ship

def test_real_mail():
    ship.enqueue()

def test_forgetful():
    with Kit(app) as kit:
        ship.enqueue()
        kit.run()

@pytest.mark.coord_cluster
def test_nothing_has_arrived():
    assert not app.schedules.list()
    assert not app.jobs.queues()
"""


def test_a_suite_without_settings_is_guarded_and_checked(start, tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "test_shop.py").write_text(WITHOUT_SETTINGS)
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert "2 failed, 1 passed, 1 error" in log, log
    assert "ERROR test_shop.py::test_real_mail" in log
    assert "UnnoticedFailure" in log


FACTORY = """
import flask
from coord.integrations.flask import init_app
from coord.workers import App

jobs = App()
where = jobs.job(name="where")(lambda: flask.current_app.name)

def create(name):
    init_app(jobs, flask.Flask(name))
"""
WITH_OWN_APPLICATION = """
import pytest
from factory import create, where

@pytest.fixture(scope="session")
def web():
    create("testing")

def test_where(web, kit):
    assert where.enqueue().result() == "testing"
"""


def test_the_import_of_the_app_does_not_replace_the_flask_application_of_a_test(start, tmp_path):
    pytest.importorskip("flask")
    (tmp_path / "factory.py").write_text(FACTORY)
    (tmp_path / "wsgi.py").write_text("from factory import create, jobs\ncreate('production')")
    (tmp_path / "test_shop.py").write_text(WITH_OWN_APPLICATION)
    (tmp_path / "pytest.ini").write_text("[pytest]\ncoord_app = wsgi\n")
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert "1 passed in" in log, log


LOADERS = """
import sys
import pytest
pytest.register_assert_rewrite("coord.durations")  # as pytest does for an installed wheel
from coord.durations import __loader__ as loader  # pytest would look into a global `coord`

def test_loader():
    assert type(loader).__name__ == "SourceFileLoader"
    assert not {"coord.workers", "coord.client", "zmq"} & sys.modules.keys()
"""


def test_pytest_does_not_compile_coord_again_or_import_what_a_suite_does_not_use(start, tmp_path):
    (tmp_path / "test_shop.py").write_text(LOADERS)
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert "1 passed in" in log, log


SUBPROCESS = """
import subprocess, sys, pytest
from shop import app

def enqueue():
    return subprocess.run([sys.executable, "-c", "import shop; shop.ship.enqueue()"]).returncode

def test_guarded():
    assert enqueue() == 1

@pytest.mark.coord_cluster
def test_allowed():
    assert not app.jobs.queues()
    assert enqueue() == 0
"""
UNITTEST = """
import os, unittest
from coord.workers import App
from shop import ship

class Orders(unittest.TestCase):
    def test_forgetful(self):
        ship.enqueue()

    def test_own_cluster(self):
        App(endpoints=os.environ["COORD_ENDPOINTS"]).jobs.queues()
"""


def test_the_guard_covers_subprocesses(start, tmp_path):
    (tmp_path / "shop.py").write_text(SHOP.partition("app.schedule")[0])
    (tmp_path / "test_shop.py").write_text(SUBPROCESS)
    command = "-m", "pytest", "-q", "-p", "coord.integrations.pytest"
    start(*command, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").wait(300)
    log = (tmp_path / "log").read_text()
    assert "2 passed in" in log, log


@pytest.mark.parametrize(("guard", "end"), [("", "FAILED (errors=1)"), ("off", "OK")])
def test_unittest_reaches_only_a_cluster_that_it_asks_for(start, tmp_path, guard, end):
    (tmp_path / "shop.py").write_text(SHOP.partition("app.schedule")[0])
    (tmp_path / "test_shop.py").write_text(UNITTEST)
    start("-m", "unittest", COORD_TEST_GUARD=guard).wait(300)
    log = (tmp_path / "log").read_text()
    assert end in log.splitlines(), log
    assert ("use a Kit, or set COORD_TEST_GUARD=off" in log) is not bool(guard)


def test_a_program_reaches_its_cluster_after_it_has_run_unittest(start, tmp_path):
    (tmp_path / "shop.py").write_text(SHOP.partition("app.schedule")[0])
    program = "import shop, unittest; checks = unittest.main(exit=False); shop.ship.enqueue()"
    assert start("-c", program, COORD_TEST_GUARD="").wait(300) == 0, (tmp_path / "log").read_text()
