"""Command lines as jobs."""

import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.workers import App, JobFailed, Kit, PipelineBuilder, command_job, command_jobs

app = App()
command = command_job(app, allow=("sh", "echo", sys.executable), max_attempts=1)


@pytest.fixture
def kit() -> Iterator[Kit]:
    with Kit(app) as kit:
        yield kit


def test_the_last_line_is_the_result_and_99_skips(kit: Kit) -> None:
    night = PipelineBuilder("night")
    line = night.stage(command, "line")("""sh -c 'echo first; echo "echo $COORD_RUN_DAY"; echo'""")
    night.stage(command, "day")(line.result())
    night.stage(command, "never", after=night.stage(command, "idle")("sh -c 'exit 99'"))("echo")
    app.schedule("night", "0 1 * * *", night.build())
    kit.advance(hours=2)
    (run,) = app.schedules.runs("night")
    assert list(kit.pipelines.results(run.id, "day")) == ["2026-01-01"]
    assert kit.pipelines.status(run.id).stages["never"].state.value == "skipped"


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("sh -c 'echo no such table >&2; exit 3'", "sh exited with status 3: no such table"),
        ("sh -c 'exit 3'", "sh exited with status 3: no output"),
        ("echo a && echo b", "to use &&, write sh -c"),
        ("echo $HOME", r"to use \$HOME, write sh -c"),
        ("echo 'a", "No closing quotation"),
        (" ", "is empty"),
    ],
)
def test_a_failure_names_its_cause(kit: Kit, line: str, said: str) -> None:
    handle = command.enqueue(line)
    kit.run()
    with pytest.raises(JobFailed, match=said):
        handle.result()


def test_a_worker_runs_only_the_programs_that_it_allows(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("COORD_ALLOW_COMMANDS", "echo, mkdir")
    with Kit(command_jobs.app) as kit:
        command_jobs.command.enqueue(f"mkdir {shlex.quote(str(tmp_path / 'allowed'))}")
        refused = command_jobs.command.enqueue(f"touch {shlex.quote(str(tmp_path / 'refused'))}")
        kit.run()
        assert [each.name for each in tmp_path.iterdir()] == ["allowed"]
        assert refused.status().state.value != "done"


def test_a_cancelled_command_gets_sigterm_and_does_not_count_as_done(tmp_path: Path) -> None:
    ready, trapped = tmp_path / "ready", tmp_path / "trapped"
    program = (
        "import pathlib, signal, sys\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])\n"
        "pathlib.Path(sys.argv[1]).touch()\n"
        "signal.sigwait([signal.SIGTERM])\n"
        "pathlib.Path(sys.argv[2]).touch()\n"
    )

    class Cancelling:
        id, has_run = "default:1", False
        key = "0" * 32
        cancelled = property(lambda _: ready.exists())

    with pytest.raises(ChildProcessError, match="exited with status 0"):
        command_jobs._run(Cancelling(), [sys.executable, "-c", program, str(ready), str(trapped)])  # type: ignore[arg-type]
    assert trapped.exists()
