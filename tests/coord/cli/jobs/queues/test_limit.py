"""`coord limit`, against a store in this process."""

import asyncio
import json

import pytest

from coord.workers.jobs.job import Job
from coord.workers.limits.pauses import pause_limit
from tests.coord.cli.jobs.conftest import JobCommands


def _enqueue(coord_command: JobCommands, count: int, *limits: str) -> list[str]:
    async def enqueue() -> list[str]:
        job = Job("f", limits=limits)
        return [str(await coord_command.store.enqueue("mail", job)) for _ in range(count)]

    return asyncio.run(enqueue())


def test_a_limit_is_set_listed_and_removed(coord_command: JobCommands) -> None:
    said = coord_command(
        "limit", "set", "api", "--rate", "100", "--per", "60", "--concurrency", "3"
    )
    assert said.output == "api: 3 at once, 100 per 60000 ms\n"
    _enqueue(coord_command, 2, "api")
    (row,) = json.loads(coord_command("limit", "list", "-w", "json").output)
    assert row == {
        "limit": "api",
        "concurrency": 3,
        "rate": 100,
        "period_ms": 60_000,
        "burst": 1,
        "admitted": 0,
        "waiting": 2,
        "set_user": "",
        "pattern": "",
    }
    assert "100" in coord_command("limit", "list").output
    assert coord_command("limit", "list", "-w", "simple").output == (
        "api: 3 at once, 100 per 60000 ms; 0 admitted, 2 waiting\n"
    )
    assert coord_command("limit", "remove", "api").exit_code == 0
    said = coord_command("limit", "remove", "api")
    assert (said.exit_code, said.output) == (1, "coord: limit api is not set\n")


def test_a_rule_from_a_pattern_is_shown_with_its_origin(coord_command: JobCommands) -> None:
    coord_command("limit", "set", "tenant.*", "--concurrency", "2")
    (job_id,) = _enqueue(coord_command, 1, "tenant.a")
    assert "tenant.a (2 at once, from tenant.*)" in coord_command("limit", "explain", job_id).output
    assert (
        "it inherits its rule from tenant.*" in coord_command("limit", "remove", "tenant.a").output
    )
    assert coord_command("limit", "set", "tenant.b", "--concurrency", "9").stderr == ""


@pytest.mark.parametrize(("rule", "said"), [("t.*", "no longer paused"), ("t.a", "removed")])
def test_a_pause_is_shown_and_can_be_ended(
    coord_command: JobCommands, rule: str, said: str
) -> None:
    store = coord_command.store
    coord_command("limit", "set", rule, "--concurrency", "2")
    _enqueue(coord_command, 1, "t.a")
    for name in ("t.a", "t.ab"):
        asyncio.run(pause_limit(store.client, store.places, name, 86_400_000))
    assert coord_command("limit", "list").output.count("paused") == 2
    assert "limit t.a: is paused by a job" in coord_command("doctor").output
    assert coord_command("limit", "remove", "t.a").output == f"limit t.a is {said}\n"
    rows = json.loads(coord_command("limit", "list", "-w", "json").output)
    assert [row["limit"] for row in rows if row.get("paused")] == ["t.ab"]


def test_a_queue_under_a_limit_parks_what_is_enqueued(coord_command: JobCommands) -> None:
    coord_command("limit", "set", "queue.mail", "--concurrency", "1")
    _, second = _enqueue(coord_command, 2)
    said = coord_command("limit", "explain", second)
    assert said.output == "queue.mail (1 at once): has free slots, 0 admitted, 1 ahead\n"
    (told,) = json.loads(coord_command("limit", "explain", second, "-w", "json").output)
    assert told["limit"] == "queue.mail"
    assert coord_command("limit", "explain", second, "-w", "table").exit_code == 0


@pytest.mark.parametrize(
    "options",
    [
        ("set", "api"),
        ("set", "api", "--rate", "0"),
        ("set", "a*", "--rate", "1"),
        ("set", "queue.", "--rate", "1"),
        ("set", "api", "--rate", "1", "--per", "0"),
    ],
)
def test_invalid_limit_command_exits_2(
    coord_command: JobCommands, options: tuple[str, ...]
) -> None:
    assert coord_command("limit", *options).exit_code == 2


def test_a_malformed_id_is_an_unknown_job(coord_command: JobCommands) -> None:
    assert coord_command("limit", "explain", "mail").exit_code == 1


def test_a_job_that_is_not_parked_waits_for_no_limit(coord_command: JobCommands) -> None:
    (job_id,) = _enqueue(coord_command, 1)
    assert coord_command("limit", "explain", job_id).exit_code == 1


def test_submitted_jobs_are_debounced_within_the_maximum_wait(coord_command: JobCommands) -> None:
    options = ("--unique", "k", "--when-taken", "debounce", "--delay", "90", "--debounce-max", "60")
    (job_id,) = {coord_command("job", "submit", "f", f"n={n}", *options).stdout for n in (1, 2)}
    job = json.loads(coord_command("job", "show", job_id.strip(), "-w", "json").stdout)["job"]
    assert (job["args"], job["due_unix_ms"] - job["created_unix_ms"]) == ({"n": 2}, 60_000)


def test_a_limit_is_named_by_any_text_and_listed_safely(coord_command: JobCommands) -> None:
    typed, shown = "tenant.müller/\x1b[2J", r"tenant.müller\x2f\x1b[2J"
    said = coord_command("limit", "set", typed, "--concurrency", "1")
    assert said.stdout == f"{shown}: 1 at once\n"
    job_id = coord_command("job", "submit", "f", "--limit", typed).stdout.strip()
    assert coord_command("limit", "explain", job_id).stdout.startswith(f"{shown} (1 at once)")
    assert shown in coord_command("limit", "list").stdout
    assert coord_command("limit", "remove", shown).stdout == f"limit {shown} is removed\n"


def test_a_limit_with_a_cost_shows_its_units_and_the_cost_of_a_job(
    coord_command: JobCommands,
) -> None:
    coord_command("limit", "set", "gpu", "--concurrency", "24", "--cost", "gigabytes")
    store, job = coord_command.store, Job("f", {"gigabytes": 8}, limits=("gpu",))
    asyncio.run(store.client.put(store.places.admitted("gpu") + b"mail:5" + b"0" * 20, "20"))
    job_id = str(asyncio.run(store.enqueue("mail", job)))
    (row,) = json.loads(coord_command("limit", "list", "-w", "json").output)
    assert (row["cost"], row["admitted"], row["units"]) == ("gigabytes", 1, 20)
    assert {"gigabytes", "20"} <= set(coord_command("limit", "list").output.split())
    said = "full, 1 admitted (20 gigabytes), this job costs 8, 0 ahead"
    assert said in coord_command("limit", "explain", job_id).output
    assert "cost" in coord_command("limit", "explain", job_id, "-w", "table").output.lower()
