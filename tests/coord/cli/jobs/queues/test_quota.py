"""`coord quota`, and quotas in other commands, against a store in this process."""

import asyncio
import json
from pathlib import Path

import pytest

from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from tests.coord.cli.jobs.conftest import JobCommands


def test_a_full_quota_is_named_everywhere(coord_command: JobCommands) -> None:
    coord_command("quota", "set", "queue.default", "--max-jobs", "1")
    assert coord_command("job", "submit", "f").exit_code == 0
    refused = coord_command("job", "submit", "f")
    assert refused.exit_code == 1
    assert "quota queue.default is full: it allows 1 job" in refused.stderr
    assert coord_command("quota", "list").stdout == "queue.default: 1 of 1 jobs; full\n"
    assert "quota queue.default: is full (1 of 1 jobs)" in coord_command("doctor").stdout
    coord_command("queue", "pause", "default")
    assert "new jobs; open its queue (closed by pause)" in coord_command("doctor").stdout
    numbers = asyncio.run(count_jobs(coord_command.store))
    found = [each.read(numbers) for each in OF_ALL_JOBS if "quota" in each.name]
    assert found == [{("queue.default", "jobs"): 1}] * 2 + [{"queue.default": True}]
    assert [coord_command("quota", "remove", "queue.default").exit_code for _ in "ab"] == [0, 1]


@pytest.mark.parametrize(
    ("text", "size"), [("900", 900), ("2kB", 2000), ("1.5 MiB", 3 << 19), ("1Gi", 2**30)]
)
def test_sizes_are_read_as_people_write_them(
    coord_command: JobCommands, text: str, size: int
) -> None:
    result = coord_command("quota", "set", "space", "--max-bytes", text, "-w", "json")
    assert json.loads(result.stdout)[0]["max_bytes"] == size


@pytest.mark.parametrize(
    "args",
    [
        "space",
        "mail --max-jobs 1",
        "queue.* --max-jobs 1",
        "space --max-bytes lots",
        "space --max-bytes 0",
    ],
)
def test_an_invalid_quota_is_misuse(coord_command: JobCommands, args: str) -> None:
    assert coord_command("quota", "set", *args.split()).exit_code == 2
    assert not coord_command("quota", "list").stdout


def test_a_file_adds_and_removes_quotas(coord_command: JobCommands, tmp_path: Path) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text("quotas:\n  queue.mail: {max_jobs: 5}\n  space: {max-bytes: 1MiB}\n")
    assert coord_command("apply", str(file)).exit_code == 0
    assert "1048576" in coord_command("export").stdout
    file.write_text("source: shop\nquotas:\n  queue.mail: {max_jobs: 7}\n")
    assert coord_command("apply", str(file), "--yes").exit_code == 0
    assert coord_command("quota", "list").stdout == "queue.mail: 0 of 7 jobs\n"


def test_dropping_a_maximum_is_pointed_out(coord_command: JobCommands) -> None:
    assert not coord_command("quota", "set", "space", "--max-bytes", "1MiB").stderr
    assert "allowed 1 MiB" in coord_command("quota", "set", "space", "--max-jobs", "5").stderr
    assert not coord_command("quota", "set", "space", "--max-jobs", "6").stderr
