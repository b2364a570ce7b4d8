"""A new project of Wagtail on PostgreSQL, in which only the settings are changed."""

import json
import os
import subprocess
import sys
import uuid
from contextlib import closing
from pathlib import Path

import pytest

from coord.testing.local_cluster import wait_for

SETTINGS = """
import json, os
INSTALLED_APPS += ["coord.django", "django_tasks", "django.contrib.postgres"]
DATABASES = {{"default": {{
    "ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": {port}, "USER": "test",
    "NAME": os.environ["DATABASE"], "ATOMIC_REQUESTS": bool(os.environ.get("ATOMIC")),
}}}}
TASKS = {{"default": {{"BACKEND": "django_tasks.backends.immediate.ImmediateBackend"}}}}
if mode := os.environ.get("ENQUEUE"):
    options = {{"enqueue": mode, "space": os.environ["DATABASE"] + "/"}}
    TASKS = {{"default": {{"BACKEND": "coord.django.Backend", "OPTIONS": options}}}}
"""


def create_database(server, name, template):
    with closing(server("postgresql").connect()) as connection:
        connection.autocommit = True
        connection.execute(f"CREATE DATABASE {name} TEMPLATE {template}")


@pytest.fixture(scope="module")
def project(server, tmp_path_factory):
    folder = tmp_path_factory.mktemp("wagtail")
    subprocess.run([Path(sys.executable).with_name("wagtail"), "start", "cms", folder], check=True)
    with (folder / "cms/settings/dev.py").open("a") as file:
        file.write(SETTINGS.format(port=server("postgresql").port))
    create_database(server, "migrated", "template1")
    migrate = [sys.executable, folder / "manage.py", "migrate", "-v0"]
    subprocess.run(migrate, env=os.environ | {"DATABASE": "migrated"}, check=True)
    return folder


@pytest.mark.campaign
@pytest.mark.parametrize("atomic", ["", "atomic"])
@pytest.mark.parametrize("mode", ["", "outbox", "on_commit"], ids=lambda mode: mode or "django")
def test_search_finds_what_was_published_edited_and_copied(
    project, server, start, endpoints, tmp_path, mode, atomic
):
    name, log = f"d{uuid.uuid4().hex}", (tmp_path / "log").read_text
    create_database(server, name, "migrated")
    more = {"DATABASE": name, "ATOMIC": atomic, "ENQUEUE": mode, "PYTHONPATH": str(project)}
    if mode:  # it must be idle already, to be early enough for a race
        start(str(project / "manage.py"), "coord_worker", "--no-reload", "--", "-c1", **more)
        wait_for(lambda: "update_reference_index_task" in log(), 200, log)
    editor = str(Path(__file__).with_name("wagtail_editor.py"))
    assert start(editor, **more, DJANGO_SETTINGS_MODULE="cms.settings.dev").wait(400) == 0, log()
    found, jobs = json.loads((tmp_path / "found").read_text())
    assert found == {
        "apple": ["page-3", "page-4"],
        "banana": ["page-0", "page-1", "page-2"],
        "cherry": ["copy-page-0", "copy-page-1"],
    }
    assert list(jobs) == (["done"] if mode else []), log()
