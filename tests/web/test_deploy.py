"""Workers of two releases of a Django project, side by side."""

import json
import textwrap
from pathlib import Path

import pytest

from coord.workers import App, State
from coord.workers.worker_registry import read_live_workers
from tests.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(400),
]
GOLDEN = Path(__file__).parents[1] / "golden" / "django-releases-1.json"
SETTINGS = """
    import os
    SECRET_KEY, USE_TZ = "test", True
    INSTALLED_APPS = ["store", "coord.django"]
    OPTIONS = {"space": os.path.basename(os.environ["SCRATCH"]) + "/", "enqueue": "immediate"}
    TASKS = {"default": {"BACKEND": "coord.django.Backend", "OPTIONS": OPTIONS}}
"""
HEAD = """
    import functools
    from coord.django import periodic
    from coord.django.framework import MAIN
    task = MAIN.root.task

    def decorated(function):
        @functools.wraps(function)
        def call(*args, **kwargs):
            return function(*args, **kwargs)
        return call
"""
OLD = """
    @periodic("0 3 * * *")
    @task
    def dropped(): ...
    @task
    def changed(): ...
    @task
    def mail(to): ...
    @task
    async def ring(to): ...
    @task
    @decorated
    def bill(to): ...
"""
NEW = """
    @periodic("0 4 * * *")
    @task
    def changed(): ...
    @task
    def mail(to, language="en"): ...
    @task
    async def ring(to, language="en"): ...
    @task
    @decorated
    def bill(to, language="en"): ...
"""


class Deploy:
    def __init__(self, start, app, folder):
        self._start, self.app, self._folder = start, app, folder
        for release, tasks in (("old", OLD), ("new", NEW)):
            (folder / release / "store").mkdir(parents=True)
            (folder / release / "settings.py").write_text(textwrap.dedent(SETTINGS))
            (folder / release / "store/tasks.py").write_text(textwrap.dedent(HEAD + tasks))

    def manage(self, release, *arguments):
        settings = {"DJANGO_SETTINGS_MODULE": "settings"}
        return self._start("-m", "django", *arguments, cwd=self._folder / release, **settings)

    def worker(self, release):
        process = self.manage(release, "coord_worker", "--", "-c1", "--ttl=3", "-n", release)
        self.until(lambda: release in [each.name for each in self._workers()])
        return process

    def _workers(self):
        return self.app.wait(
            read_live_workers(self.app.wait(self.app.store()).client, self.app.places)
        )

    def release_keys(self):
        """Return what is stored about releases, in the order of its creation."""
        client, space = self.app.wait(self.app.store()).client, self.app.places.space
        kvs = self.app.wait(client.get(space + b"release/", prefix=True)).kvs
        return [
            {
                "key": kv.key.removeprefix(space).decode(),
                "value": kv.value.decode(),
                "leased": bool(kv.lease),
            }
            for kv in sorted(kvs, key=lambda kv: kv.create_revision)
        ]

    def schedules(self):
        return [each.schedule.name.rpartition(".")[2] for each in self.app.schedules.list()]

    def log(self):
        return (self._folder / "log").read_text()

    def until(self, holds):
        until(holds, self.log, pause_s=0.1)


@pytest.fixture
def deploy(start, endpoints, tmp_path):
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        yield Deploy(start, app, tmp_path)


def test_an_old_worker_leaves_the_calls_that_only_a_new_one_takes(deploy):
    enqueue = """
        from store.tasks import *
        for each in (mail, ring, bill):
            each.enqueue("ann", language="de")
            each.enqueue("bob", "fr")
    """

    def count(state):
        return deploy.app.jobs.counts("default")[state]

    deploy.worker("old")
    assert deploy.manage("new", "shell", "-c", textwrap.dedent(enqueue)).wait() == 0
    deploy.until(lambda: count(State.PARKED) + count(State.DEAD) == 6)
    deploy.worker("new")
    deploy.until(lambda: count(State.DONE) + count(State.DEAD) == 6)
    assert count(State.DONE) == 6, deploy.log()


def test_the_schedules_are_those_of_the_newest_release_that_runs(deploy):
    old = deploy.worker("old")
    assert deploy.schedules() == ["dropped"]
    new = deploy.worker("new")
    assert deploy.schedules() == ["changed"]
    starting = deploy.app.places.space + b"release/django.default/starting/"
    client = deploy.app.wait(deploy.app.store()).client
    assert deploy.app.wait(client.delete(starting, prefix=True)).deleted  # as after half a minute
    old.terminate()
    old.wait()
    deploy.worker("old")
    assert deploy.schedules() == ["changed"]
    assert "a newer release is running" in deploy.log()
    new.terminate()  # a rollback
    deploy.until(lambda: deploy.schedules() == ["dropped"])


def test_the_recorded_keys_of_releases_are_still_read_and_written(deploy):
    golden = json.loads(GOLDEN.read_text())
    client = deploy.app.wait(deploy.app.store()).client
    lease = deploy.app.wait(client.grant(ttl=600)).lease
    for each in golden["keys"]:
        key = deploy.app.places.space + each["key"].encode()
        deploy.app.wait(client.put(key, each["value"], lease=lease if each["leased"] else 0))

    deploy.worker("old")

    assert deploy.schedules() == []  # the newer release is starting
    assert [list(each.tags) for each in deploy._workers()] == [golden["tags of the older release"]]
    assert deploy.release_keys() == golden["keys"]
