"""The commands of the first day: lists, a job in the foreground, declarations, and hints."""

import asyncio
import json
import sys
from typing import Any
from unittest import mock

import click
import pytest
from click.testing import CliRunner

from coord.cli.embedded_warning import warn_own_store
from coord.cli.jobs.workers.store_declarations import store_declarations
from coord.cli.main import main
from coord.workers import Job
from coord.workers.jobs.calls.new_job import NewJob

SHOP = """
from coord.workers import App, Gate, Signal

app = App()
app.declare_gate(Gate("closed", Signal("go"), queue="default"))

@app.job(delay=3600)
def price(item: str) -> int:
    breakpoint()
    return {"coffee": 3}[item]
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Give a function that writes the module `first_shop` anew."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setenv("COORD_HOME", str(tmp_path / "home"))

    def write(text=SHOP):
        sys.modules.pop("first_shop", None)
        (tmp_path / "first_shop.py").write_text(text)

    write()
    yield write
    sys.modules.pop("first_shop", None)


def test_a_list_that_is_cut_says_so_and_has_the_newest_jobs(coord_command):
    async def ended():
        store = coord_command.store
        places = [("a", 0)] * 6 + [("a", 9)] * 6 + [("b", 4), ("a", 0), ("a", 9)]
        ids = await store.enqueue_many(NewJob(queue, Job("f"), rank) for queue, rank in places)
        for each in ids:
            await store.cancel(each)
        return [await store.enqueue("z", Job("f")), *ids]

    ids = asyncio.run(ended())
    cut = coord_command("job", "list", "--ids", "--limit", "4")
    assert cut.stdout.split() == [ids[0], *ids[-3:]]
    assert "showing only 4 jobs" in cut.stderr
    whole = coord_command("job", "list", "--ids", "--limit", "16")
    assert (whole.stdout.split(), whole.stderr) == (ids, "")


def test_a_job_runs_in_the_foreground(coord_command, shop, monkeypatch):
    monkeypatch.setattr(sys, "breakpointhook", stop := mock.Mock())
    done = coord_command("job", "run", "price", "item=coffee", "-A", "first_shop")
    assert (done.exit_code, done.stdout, stop.call_count) == (0, "3\n", 1)
    failed = coord_command("job", "run", "price", "item=tea", "-A", "first_shop")
    assert failed.exit_code == 1
    assert 'first_shop.py", line 10, in price' in failed.stderr


def test_apply_stores_the_declarations_and_removes_the_last(coord_command, shop):
    def applied():
        result = coord_command("apply", "-A", "first_shop", "--yes", "-w", "json")
        return [(each["name"], each["action"]) for each in json.loads(result.stdout)]

    assert applied() == [("closed", "add")]
    shop(SHOP.replace("app.declare_gate", ""))
    assert applied() == [("closed", "remove")]


def test_the_doctor_finds_declarations_that_are_not_stored(coord_command, shop):
    finding = "gate closed: differs from its declaration in first_shop"
    assert finding in coord_command("doctor", "-A", "first_shop").stdout
    coord_command("apply", "-A", "first_shop")
    assert finding not in coord_command("doctor", "-A", "first_shop").stdout


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("-A shop worker", "coord worker start -A shop"),
        ("worker -A shop", "coord worker start -A shop"),
        ("worker start -A shop --concurrency=4", "write -c or --slots"),
        ("worker start -A first_shop.py", "-A first_shop "),
        ("job list -A shop/jobs.py:app", "-A shop.jobs:app"),
        ("dev", "Missing option '-A'"),
    ],
)
def test_familiar_command_spelling_gets_a_hint(shop, line, hint):
    result = CliRunner().invoke(main, line.split(), prog_name="coord")
    assert (result.exit_code, hint in result.stderr) == (2, True), result.stderr


def test_dev_stays_away_from_a_cluster():
    result = CliRunner().invoke(main, ["dev", "-A", "shop"], env={"COORD_ENDPOINTS": "host:1"})
    assert "coord worker start -A shop" in result.stderr


def test_the_help_leads_with_jobs_and_common_options():
    assert CliRunner().invoke(main, ["--help"]).stdout.split(":\n")[3].startswith("  dev ")
    text = CliRunner().invoke(main, ["worker", "start", "--help"]).stdout
    assert text.index("--slots") < text.index("\nOptions:") < text.index("--preload")


def test_the_helper_of_a_worker_does_not_repeat_which_store_it_uses(monkeypatch, capsys):
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    for command, warns in (store_declarations, False), (main, True):
        with click.Context(command):
            warn_own_store(None)
        assert ("names a cluster" in capsys.readouterr().err) == warns


@pytest.mark.parametrize("line", ["schedule set", "job submit", "job list", "gate set", "console"])
def test_the_help_of_a_command_with_many_options_leads_with_the_common_ones(line):
    command: Any = main
    for word in line.split():
        command = command.get_command(click.Context(command), word)
    assert set(command.common) <= {each.name for each in command.params}
    text = CliRunner().invoke(main, [*line.split(), "--help"]).stdout
    common, others = text.split("\nCommon options:")[1].split("\nOptions:")
    assert ("--app" in common, "--cacert" in others) == (True, True)
