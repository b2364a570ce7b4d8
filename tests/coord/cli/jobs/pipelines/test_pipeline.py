"""`coord pipeline`, against a store in this process."""

import asyncio
import json
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from coord.cli.jobs.parts.pipeline_source import find_pipeline
from coord.testing.local import settle
from coord.workers import Approval, Cron, Schedule, ScheduleStore, Signal
from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage, map_calls
from simulation.jobs.harness.hand_worker import HandWorker
from simulation.jobs.harness.steward_term import new_term
from tests.coord.cli.jobs.conftest import JobCommands

SPEC = {
    "name": "nightly",
    "stages": [
        {"name": "load", "jobs": [{"name": "load"}, {"name": "load", "args": {"n": 2}}]},
        {
            "name": "send",
            "jobs": [{"name": "send"}],
            "after": ["load"],
            "gate": {"type": "signal", "name": "go"},
        },
    ],
}


CAUSE = "OSError: cannot reach postgres://ann:hunter2@db"


class _At:
    """A steward that works when it is told to, and a worker."""

    def __init__(self, coord_command: JobCommands) -> None:
        self._command = coord_command

    def work(self, *, fail: bool = False) -> int:
        """Do what is ready, until nothing moves; return how many jobs that were."""
        return asyncio.run(self._with_steward(self._work(fail)))

    async def _with_steward(self, work: Coroutine[Any, Any, int]) -> int:
        store = self._command.store
        term = await new_term(store.client, store.places)
        running = asyncio.create_task(PipelineChore(store.job_space.timer).run(term))
        await settle()
        count = await work
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        return count

    async def _work(self, fail: bool) -> int:
        client = self._command.cluster.client()
        session = await client.session(ttl=1000)
        worker = HandWorker(client, session.lease)
        count = 0
        while held := await worker.take():
            for job in held:
                done = await (worker.bury(job, CAUSE) if fail else worker.complete(job))
                count += done
            await settle()
        return count


@pytest.fixture
def spec(tmp_path: Path) -> str:
    path = tmp_path / "nightly.json"
    path.write_text(json.dumps(SPEC))
    return str(path)


def test_a_pipeline_is_started_followed_and_waited_for(
    coord_command: JobCommands, spec: str
) -> None:
    made = coord_command("pipeline", "start", spec).stdout.strip()
    steward = _At(coord_command)
    assert steward.work() == 2
    shown = coord_command("pipeline", "show", made).output
    assert "stage load is done" in shown
    assert "no  signal go was given" in shown
    (listed,) = json.loads(coord_command("pipeline", "list", "-w", "json").stdout)
    assert (listed["id"], listed["state"], listed["stages"]["send"]["state"]) == (
        made, "running", "waiting",
    )  # fmt: skip
    assert "1/2" in coord_command("pipeline", "list").output
    coord_command("pipeline", "signal", made, "go", "--message", "now", "--by", "ann")
    assert steward.work() == 1
    waited = coord_command("pipeline", "wait", made, "--progress")
    assert (waited.stdout, waited.exit_code) == ("done\n", 0)
    assert "all: 3 of 3 done, 100 %" in waited.stderr
    found = json.loads(coord_command("pipeline", "show", made, "-w", "json", "--watch").stdout)
    assert found["stages"][1]["opened_by"][1] == "signal go was given (by ann: now)"
    assert coord_command("pipeline", "list", "-w", "simple").output == ""
    assert made in coord_command("pipeline", "list", "--ended", "-w", "simple").output
    assert coord_command("pipeline", "remove", made, "--yes").exit_code == 0
    assert coord_command("pipeline", "show", made).exit_code == 1


def test_waiting_pipeline_shows_its_signal_and_the_command_to_send_it(
    coord_command: JobCommands, spec: str
) -> None:
    started = coord_command("pipeline", "start", spec).stdout.strip()
    assert "load" in coord_command("pipeline", "list").stdout
    _At(coord_command).work()
    assert "send opens when signal go was given" in coord_command("pipeline", "list").stdout
    command = f"coord pipeline signal {started} go"
    assert command in coord_command("pipeline", "show", started).stdout
    coord_command(*command.split()[1:])
    assert command not in coord_command("pipeline", "show", started).stdout


def test_failed_pipeline_makes_wait_exit_1_and_can_be_retried(
    coord_command: JobCommands, spec: str
) -> None:
    made = coord_command("pipeline", "start", spec).stdout.strip()
    steward = _At(coord_command)
    assert steward.work(fail=True) == 2
    waited = coord_command("pipeline", "wait", made, "-w", "json")
    assert waited.exit_code == 1
    assert json.loads(waited.stdout)["state"] == "failed"
    assert "stage load failed" in waited.stderr
    for shown in waited.stderr, coord_command("pipeline", "show", made).stdout:
        assert "ann:(hidden)@db" in shown
        assert "hunter2" not in shown
    assert coord_command("pipeline", "retry", made, "--stage", "nothing").exit_code == 2
    assert "continue " in coord_command("pipeline", "retry", made, "--dry-run").output
    retried = coord_command("pipeline", "retry", made)
    assert retried.stdout == f"{made} continues\n"
    assert retried.stderr == "stage load runs its failed and stopped jobs\nstage send starts\n"
    assert coord_command("pipeline", "retry", made).exit_code == 1
    assert steward.work() == 2
    waited = coord_command("pipeline", "wait", made, "--wait", "0.01")
    assert waited.exit_code == 4


def test_pipeline_is_cancelled_only_after_confirmation(
    coord_command: JobCommands, spec: str
) -> None:
    made = coord_command("pipeline", "start", spec).stdout.strip()
    refused = coord_command("pipeline", "cancel", made)
    assert (refused.exit_code, "cancel nightly; confirm with --yes" in refused.output) == (
        2,
        True,
    )
    assert coord_command("pipeline", "cancel", made, "--reason", "late", "--yes").exit_code == 0
    _At(coord_command).work()
    assert "cancelled: late" in coord_command("pipeline", "wait", made).stderr
    assert coord_command("pipeline", "cancel", made, "--yes").exit_code == 1


def test_only_one_pipeline_starts_per_key(coord_command: JobCommands, spec: str) -> None:
    first = coord_command("pipeline", "start", spec, "--once", "n-1").stdout
    second = coord_command("pipeline", "start", "-", "--once", "n-1", given=Path(spec).read_text())
    assert second.stdout == first
    other = coord_command("pipeline", "start", spec, "--once", "n-2", "-w", "json").stdout
    assert json.loads(other)["id"] != first.strip()


AS_YAML = """\
name: nightly
stages:
- name: load
  jobs:
  - name: load
  - {name: load, args: {n: 2}}
- name: send
  jobs: [{name: send}]
  after: [load]
  gate: {type: signal, name: go}  # ann gives it
"""
AS_TOML = """\
name = "nightly"
[[stages]]
name = "load"
jobs = [{name = "load"}, {name = "load", args = {n = 2}}]
[[stages]]
name = "send"
jobs = [{name = "send"}]
after = ["load"]
gate = {type = "signal", name = "go"}
"""


@pytest.mark.parametrize(
    ("name", "text"), [("n.json", json.dumps(SPEC)), ("n.yaml", AS_YAML), ("n.toml", AS_TOML)]
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_pipeline_may_be_written_in_three_forms_and_saved_in_any_way(
    tmp_path: Path, name: str, text: str, encoding: str
) -> None:
    (tmp_path / name).write_bytes(text.replace("\n", "\r\n").encode(encoding))
    wanted = msgspec.json.decode(json.dumps(SPEC), type=Pipeline)
    wanted = map_calls(wanted, lambda call, _: replace(call, backoff=DEFAULT_BACKOFF))
    assert find_pipeline(str(tmp_path / name)) == wanted


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "name: n\nstages: no",
            "is not a pipeline: Expected `array`, got `str` - at `$.stages`",
        ),
        ("name: n\nstages:\n- name: größe", "n.yaml, line 3: not in UTF-8"),
        ("name: n\nstages: [", "n.yaml is not YAML: "),
    ],
)
def test_invalid_pipeline_file_reports_the_error_location(
    coord_command: JobCommands, tmp_path: Path, text: str, said: str
) -> None:
    (tmp_path / "n.yaml").write_bytes(text.encode("cp1252"))
    result = coord_command("pipeline", "start", str(tmp_path / "n.yaml"))
    assert (result.exit_code, said in result.stderr) == (2, True), result.stderr


def test_a_job_is_explained_up_to_its_pipeline(coord_command: JobCommands, spec: str) -> None:
    made = coord_command("pipeline", "start", spec).stdout.strip()
    steward = _At(coord_command)
    asyncio.run(coord_command.store.pause("default", "deploy"))

    async def first_step() -> int:
        return 0

    asyncio.run(steward._with_steward(first_step()))
    ready = asyncio.run(coord_command.store.client.get(b"coord/queue/default/ready/", prefix=True))
    job = "default:" + ready.kvs[0].key.rpartition(b"/")[2].decode()
    told = coord_command("pipeline", "explain", job).output
    assert "queue default is closed by pause: deploy" in told
    assert f"pipeline {made} (nightly) is running" in told
    found = json.loads(coord_command("pipeline", "explain", job, "-w", "json").stdout)
    assert (found["stage"], found["pipeline"]["id"], found["reasons"][0]["what"]) == (
        "load", made, "pause",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("args", "said", "code"),
    [
        (("start", "nowhere.json"), "No such file", 2),
        (("start", "nowhere:spec"), "No module named", 2),
        (("start", "json:dumps"), "json:dumps", 2),
        (("start", "json:__name__"), "is a str, not a Pipeline", 2),
        (("start", "-"), "not a pipeline", 2),
        (("show", "0" * 20), "no pipeline", 1),
        (("wait", "0" * 20), "no pipeline", 1),
        (("signal", "0" * 20, "go"), "no pipeline", 1),
        (("retry", "0" * 20), "no pipeline", 1),
        (("explain", "nothing"), "job id 'nothing'", 1),
        (("explain", "q:4" + "0" * 20), "no job", 1),
    ],
)
def test_invalid_pipeline_command_reports_an_error(
    coord_command: JobCommands, args: tuple[str, ...], said: str, code: int
) -> None:
    result = coord_command("pipeline", *args)
    assert result.exit_code == code, result.output
    assert said in result.stderr


def test_a_successful_stage_runs_again_only_with_again(coord_command: JobCommands) -> None:
    source = """
        name: nightly
        stages:
        - {name: load, jobs: [{name: load}]}
        - {name: alert, when: failure, collect: {stages: [load], call: {name: f}, failures_arg: x}}
        - {name: tidy, when: always, after: [load], jobs: [{name: tidy}]}
    """
    made = coord_command("pipeline", "start", "-", given=source).stdout.strip()
    assert _At(coord_command).work() == 2
    assert "stage alert is skipped" in coord_command("pipeline", "show", made).output
    refused = coord_command("pipeline", "retry", made, "--stage", "load")
    assert (refused.exit_code, "--again" in refused.output) == (1, True)
    assert coord_command("pipeline", "retry", made, "--again").exit_code == 2
    assert coord_command("pipeline", "retry", made, "--stage", "load", "--again").exit_code == 0
    assert _At(coord_command).work() == 2


@pytest.mark.parametrize(
    ("name", "call", "words"),
    [
        ("", {"name": "f"}, "pipeline ''"),
        ("p", {"name": "f", "queue": " io "}, "queue ' io '"),
        ("p", {"name": " f "}, "stage 's', job 0: name ' f '"),
        ("p", {"name": "f", "limits": ["disk "]}, "limit 'disk '"),
    ],
)
def test_empty_names_and_names_with_blanks_are_refused(
    coord_command: JobCommands, name: str, call: dict[str, object], words: str
) -> None:
    source = json.dumps({"name": name, "stages": [{"name": "s", "jobs": [call]}]})
    refused = coord_command("pipeline", "start", "-", given=source)
    assert refused.exit_code == 2
    assert words in refused.output


def test_truncated_list_says_how_to_continue(coord_command: JobCommands, spec: str) -> None:
    first, second = (coord_command("pipeline", "start", spec).stdout.strip() for _ in range(2))
    cut = coord_command("pipeline", "list", "--limit", "1")
    assert (second in cut.stdout, f"--after {first}" in cut.stderr) == (False, True)
    assert not coord_command("pipeline", "list", "--limit", "2").stderr


@pytest.mark.parametrize("group", ["pipeline", "schedule"])
def test_an_approval_checks_the_retries_and_the_input(coord_command, group):
    load = Stage("load", (JobTemplate("load"),), gate=Signal("data"))
    send = Stage("send", (JobTemplate("send"),), after=("load",), gate=Approval("go"))
    nightly = Schedule.of_pipeline("nightly", Pipeline("nightly", (load, send)), Cron("0 1 * * *"))
    schedules = ScheduleStore(coord_command.store.client)
    day = "2025-03-01"
    asyncio.run(schedules.set(nightly))
    run = asyncio.run(schedules.run("nightly", due=day))
    send_data = ("schedule", "signal", "nightly", "data", "--due", day)
    target = (run,) if group == "pipeline" else ("nightly", "--due", day)
    approve = (group, "signal", *target, "go")
    coord_command(*send_data)
    assert _At(coord_command).work() == 1
    coord_command(*send_data)
    for words, reason in (
        (approve, "is outdated"),
        ((*approve, "--if-retries", "0"), "is outdated"),
        ((*approve, "--if-retries", "1", "--allow-outdated"), "has been retried"),
        ((*send_data, "--if-retries", "0"), "needs an Approval"),
    ):
        result = coord_command(*words)
        assert result.exit_code != 0
        assert reason in result.output
    assert _At(coord_command).work() == 0
    assert coord_command(*approve, "--if-retries", "0", "--allow-outdated").exit_code == 0
    assert _At(coord_command).work() == 1


def test_a_run_is_found_by_the_date_of_its_data_and_then_rejected_and_approved(coord_command):
    send = Stage("send", (JobTemplate("send"),), gate=Approval("go"))
    nightly = Schedule.of_pipeline("nightly", Pipeline("nightly", (send,)), Cron("0 1 * * *"))
    schedules = ScheduleStore(coord_command.store.client)
    asyncio.run(schedules.set(msgspec.structs.replace(nightly, covers="previous day")))
    period = ("--period", "2025-03-01")
    run = coord_command("schedule", "run", "nightly", *period).stdout.strip()
    shown = coord_command("pipeline", "show", run).stdout
    assert "due 2025-03-02 01:00 UTC\nfor the data of 2025-03-01" in shown
    assert f"coord pipeline approve {run} go" in shown
    assert (
        "no stage waits for the approval" in coord_command("pipeline", "approve", run, "og").output
    )
    coord_command("pipeline", "reject", "nightly", "go", *period, "--reason", "a typo")
    assert _At(coord_command).work() == 0
    assert "rejected" in coord_command("pipeline", "list", "--ended", "-w", "simple").stdout
    coord_command("pipeline", "retry", run)
    assert coord_command("pipeline", "approve", "nightly", "go", "--due", "2025-03-01").exit_code
    assert (
        coord_command("pipeline", "approve", "nightly", "go", *period).stdout == "go is approved\n"
    )
    assert _At(coord_command).work() == 1
