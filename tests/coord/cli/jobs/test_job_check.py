"""A release is checked before it is deployed, and suspended jobs are counted and decided."""

import json
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing
from types import ModuleType, SimpleNamespace
from typing import Any

import click
import msgspec
import pytest
from structlog.testing import capture_logs

from coord.cli import confirmation
from coord.version import VERSION
from coord.workers import (
    App,
    Approval,
    AsyncFlow,
    Flow,
    Job,
    Kit,
    NoRetry,
    Outbox,
    PipelineBuilder,
    Schedule,
    State,
    Unique,
)
from coord.workers.app.operations import signal_or_start
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters, encode_functions
from coord.workers.jobs.queries.lookup import FIND_JOBS
from coord.workers.schedules.schedule import Cron
from coord.workers.worker_registry import WorkerEntry

JOBS = 3


class Shop:
    """Orders that wait, and the settings which their function reads."""

    def __init__(self) -> None:
        self.app, self.effects = App(), list[int]()
        self.cents = 5

        def charge(order: int, cents: int) -> None:
            self.effects.append(cents)

        @self.app.job(name="order")
        def order(flow: Flow, number: int) -> None:
            flow.step(charge, number, self.cents if number else 5)
            flow.wait("packed")

        self.order = order


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Shop:
    made, module = Shop(), ModuleType("checked_shop")
    vars(module)["app"] = made.app
    monkeypatch.setitem(sys.modules, "checked_shop", module)
    return made


@pytest.fixture
def kit(shop: Shop, coord_command: Any) -> Iterator[Kit]:
    with Kit(shop.app, check_flows=False) as entered:
        coord_command.cluster = entered._world.cluster
        yield entered


@pytest.fixture
def waiting(shop: Shop, kit: Kit) -> list[Any]:
    """The first of these jobs does not depend on the setting."""
    handles = [shop.order.enqueue(number) for number in range(JOBS + 1)]
    kit.advance(minutes=1)
    shop.effects.clear()
    return handles


def suspend(shop: Shop, kit: Kit, handles: list[Any]) -> None:
    shop.cents = 7
    for each in handles:
        shop.app.jobs.wake(each.id)
    kit.run()


def test_the_check_tries_a_cancellation(shop: Shop, kit: Kit, coord_command: Any) -> None:
    is_shared = False

    def release(seats: list[int]) -> None:
        shop.effects.extend(seats)

    @shop.app.job
    def trip(flow: Flow) -> None:
        seats = [1]
        flow.undo(release, seats)
        if is_shared:
            seats.append(2)
        flow.wait("paid")

    trip.enqueue()
    kit.run()
    assert coord_command("job", "check", "-A", "checked_shop:app").exit_code == 0
    is_shared = True
    told = coord_command("job", "check", "-A", "checked_shop:app")
    assert (told.exit_code, shop.effects) == (1, [])
    assert told.stdout.startswith("1 suspended in trip: if it is cancelled, the arguments of")


def test_the_check_groups_what_would_be_suspended_and_changes_nothing(
    shop: Shop, kit: Kit, waiting: list[Any], coord_command: Any
) -> None:
    command, revision = ("job", "check", "-A", "checked_shop:app"), kit.client.get("x").revision
    told = coord_command(*command)
    assert (told.exit_code, told.stdout) == (0, "4 checked: 4 continue\n")
    shop.cents = 7
    told = coord_command(*command, "-w", "json")
    (group,) = json.loads(told.stdout)["groups"]
    assert (told.exit_code, group["outcome"], group["count"]) == (1, "suspended", JOBS)
    assert "test_job_check.py:" in group["cause"]
    assert group["cause"].endswith("in `cents`")
    assert coord_command(*command, "--ids").stdout.split() == [each.id for each in waiting[1:]]
    assert (shop.effects, kit.client.get("x").revision) == ([], revision)


def test_the_check_names_jobs_that_no_function_would_take(
    waiting: list[Any], coord_command: Any
) -> None:
    vars(sys.modules["checked_shop"])["other"] = App()
    told = coord_command("job", "check", "-A", "checked_shop:other")
    assert (told.exit_code, told.stdout.partition(":")[0]) == (1, "4 stranded in order")


def test_suspended_jobs_are_counted_and_decided_at_once(
    shop: Shop, kit: Kit, waiting: list[Any], coord_command: Any
) -> None:
    def read(*command: str) -> Any:
        return json.loads(coord_command(*command, "-w", "json").stdout)

    suspend(shop, kit, waiting)
    assert read("queue", "list")[0]["suspended"] == len(read("job", "list", "--suspended")) == JOBS
    (group,) = read("errors")
    assert (group["suspended"], group["name"]) == (JOBS, "order")
    assert "order is suspended, and so are 2 more" in coord_command("doctor").stdout
    assert read("job", "resolve", group["sample"], "same", "--all")["count"] == JOBS
    kit.run()
    assert (read("errors"), read("queue", "list")[0]["suspended"], shop.effects) == ([], 0, [])


@pytest.mark.parametrize("option", ["--retry", "--discard", "--wake"])
def test_an_action_on_a_group_of_suspended_jobs_points_to_their_advice(
    shop: Shop, kit: Kit, waiting: list[Any], coord_command: Any, option: str
) -> None:
    suspend(shop, kit, waiting)
    (group,) = json.loads(coord_command("errors", "-w", "json").stdout)
    refusal = coord_command("errors", option, group["id"], "--yes")
    assert refusal.exit_code == 1
    assert f"its jobs are suspended, and `coord job show {group['sample']}`" in refusal.stderr


def test_a_suspended_job_that_ends_is_no_longer_counted(
    shop: Shop, kit: Kit, waiting: list[Any]
) -> None:
    suspend(shop, kit, waiting)
    shop.app.jobs.cancel(waiting[1].id, now=True)
    assert [each.count for each in shop.app.flows.suspended()] == [JOBS - 1]


def test_suspended_jobs_rest_until_the_workers_change(
    shop: Shop, kit: Kit, waiting: list[Any]
) -> None:
    suspend(shop, kit, waiting)
    before = waiting[1].status().job.snoozes
    kit.advance(days=1)
    assert waiting[1].status().job.snoozes - before <= 7
    shop.cents = 5
    kit.advance(seconds=5)  # which starts another worker
    assert (shop.app.flows.suspended(), waiting[1].status().state) == ([], State.LATER)


def test_more_suspended_jobs_than_one_read_finds_are_listed_and_woken(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    count = FIND_JOBS + 1
    handles = shop.app.enqueue_many([shop.order.call(1)] * count)
    kit.run()
    suspend(shop, kit, handles)
    listed = coord_command("job", "list", "--suspended", "--ids", "--limit", "1000")
    assert listed.stdout.split() == [each.id for each in handles]
    shop.cents = 5
    kit.advance(seconds=11)  # which starts another worker
    assert (shop.app.flows.suspended(), shop.effects) == ([], [5] * count)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("use", "outcome"), [("dropped", (0, False)), ("used", (1, True))])
def test_only_a_result_that_is_used_leaves_the_outcome_open(
    shop, kit, coord_command, is_async, use, outcome
):
    added: list[str] = []

    def receipt() -> str:
        return "sent"

    def plain(flow: Flow) -> None:
        if "dropped" in added:
            flow.step(receipt)
        if "used" in added:
            assert flow.step(receipt) != "refused"
        flow.wait("packed")

    async def awaiting(flow: AsyncFlow) -> None:
        if "dropped" in added:
            await flow.step(receipt)
        if "used" in added:
            assert await flow.step(receipt) != "refused"
        await flow.wait("packed")

    handle = shop.app.job(awaiting if is_async else plain).enqueue()
    kit.run()
    added.append(use)
    assert coord_command("job", "resolve", handle.id, "new", *CHECK[2:]).exit_code == 0
    told = coord_command(*CHECK)
    assert (told.exit_code, "1 depends" in told.stdout) == outcome


CHECK = ("job", "check", "-A", "checked_shop:app")


@pytest.mark.parametrize(("choice", "effects"), [("same", []), ("new", [7] * JOBS)])
def test_check_findings_can_be_resolved_before_any_job_is_suspended(
    shop: Shop, kit: Kit, waiting: list[Any], coord_command: Any, choice: str, effects: list[int]
) -> None:
    suspend(shop, kit, waiting[2:3])
    resolve = ("job", "resolve", waiting[1].id, choice, "--all", "--yes")
    assert "pass the same -A" in coord_command(*resolve).stderr
    assert "and 2 more" in coord_command(*resolve, "-A", "checked_shop:app").stdout
    assert waiting[1].status().state is State.LATER
    for each in waiting:
        each.signal("packed")
    kit.run()
    assert ({each.status().state for each in waiting}, shop.effects) == ({State.DONE}, effects)


def test_the_check_sees_dead_jobs_and_those_that_have_not_begun(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    @shop.app.job
    def doomed(flow: Flow) -> None:
        flow.step(int, shop.cents)
        raise NoRetry

    doomed.enqueue().wait()
    shop.order.options(delay=3_600).enqueue(1)
    told = coord_command(*CHECK)
    assert (told.exit_code, told.stdout) == (0, "2 checked: 1 continues, 1 dead\n")
    shop.cents = 7
    vars(sys.modules["checked_shop"])["other"] = other = App()

    @other.job(name="order")
    def renamed_argument(flow: Flow, count: int) -> None: ...

    assert "1 suspended if retried in doomed" in coord_command(*CHECK).stdout
    assert "1 stranded in order" in coord_command("job", "check", "-A", "checked_shop:other").stdout


def approve(flow: Flow) -> object:
    return flow.wait("approval", kind=list[int] | None)


def test_the_check_sees_a_signal_that_a_later_wait_cannot_read(
    shop: Shop, kit: Kit, coord_command: Any
) -> None:
    @shop.app.job
    def claim(flow: Flow) -> object:
        flow.wait("documents")
        return approve(flow)

    handle = claim.enqueue()
    for value in ([1], "yes"):
        assert coord_command(*CHECK).exit_code == 0
        handle.signal("approval", value)
        kit.run()
    assert "the signal 'approval' cannot be read" in coord_command(*CHECK).stdout
    assert not coord_command(
        "job", "resolve", handle.id, "drop", "-A", "checked_shop:app"
    ).exit_code
    assert coord_command(*CHECK).exit_code == 0


def test_jobs_are_listed_by_state_and_awaited_signal(
    shop: Shop, kit: Kit, waiting: list[Any], coord_command: Any
) -> None:
    @shop.app.job
    def claim(flow: Flow, cents: int) -> None:
        flow.set_state("cents", cents)
        flow.wait("approval")

    def listed(*options: str) -> list[str]:
        return list(coord_command("job", "list", "--ids", *options).stdout.split())

    ids = [claim.enqueue(cents).id for cents in (5, 6)]
    kit.run()
    assert listed("--waits-for", "approval") == ids
    assert listed("--published", "cents=6") == ids[1:]
    assert coord_command("job", "list", "--published", "cents").exit_code == 2


@pytest.mark.parametrize("is_foreseen", [False, True])
def test_resolve_new_lists_the_steps_that_it_may_repeat_and_asks(
    shop, kit, waiting, coord_command, monkeypatch, is_foreseen
):
    def decline(*args, **options):
        raise click.Abort

    terminal = SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(confirmation, "sys", terminal)
    monkeypatch.setattr(click, "confirm", decline)
    suspend(shop, kit, [] if is_foreseen else waiting)
    resolve = ("job", "resolve", waiting[1].id, "new", "-A", "checked_shop:app")
    declined = coord_command(*resolve)
    assert "may run again, with new values of flow.key: charge#1" in declined.stderr
    suspend(shop, kit, waiting)
    assert (bool(declined.exit_code), shop.effects) == (True, [])
    coord_command(*resolve, "--yes")
    kit.run()
    assert shop.effects == [7]


def test_a_waiting_function_is_shown_with_its_signal(shop, kit, coord_command):
    with capture_logs() as lines:
        handle = shop.order.enqueue(1)
        kit.run()
    (line,) = [line for line in lines if line.get("state") == "later"]
    assert (line["event"], line["waits_for"]) == ("job waiting", "signal packed")
    assert "again_at" not in line
    shown = coord_command("job", "show", handle.id).stdout
    assert "waiting   for signal packed\n" in shown
    assert not any(word in shown for word in ("attempt", "snoozes", "9999"))


def test_the_check_covers_jobs_schedules_stages_and_outbox_rows(
    shop: Shop, kit: Kit, coord_command: Any, tmp_path: Any
) -> None:
    def mail(to: str) -> None: ...

    def with_default(to: str, subject: str = "") -> None: ...

    def with_renamed(address: str) -> None: ...

    send = shop.app.job(mail)
    send.options(delay="1d").enqueue("ann")
    shop.app.schedule("morning", "0 8 * * *", send.call("bob"))
    night = PipelineBuilder("night")
    night.stage(send, gate=Approval("ok"))("cy")
    kit.pipelines.start(night.build())
    kit.run()
    with closing(sqlite3.connect(tmp_path / "db")) as connection:
        Outbox(shop.app).create_table(connection)
        for to in ("dee", "eve"):
            Outbox(shop.app).add(connection, send.call(to))
        Outbox(shop.app).start(connection, night.build())
        Outbox(shop.app).schedule(connection, "evening", "0 20 * * *", send.call("fay"))
        Outbox(shop.app).schedule(connection, "removed", None)
        keyed = send.options(unique=Unique(key="gus", policy="keep")).call("gus")
        signal = shop.app.wait(signal_or_start(shop.app, *shop.app._new_jobs([keyed]), "go"))
        Outbox(shop.app)._write_operation(connection, signal)
        connection.commit()

    def check(function: Any, name: str = "mail") -> Any:
        vars(sys.modules["checked_shop"])["other"] = release = App()
        release.job(name=name)(function)
        Outbox(release, database=f"sqlite:///{tmp_path}/db")
        told = coord_command("job", "check", "-A", "checked_shop:other", "-w", "json")
        return told.exit_code, json.loads(told.stdout)

    assert check(with_default) == (0, {"checked": 8, "outcomes": {"continues": 8}, "groups": []})
    for code, report in (check(with_renamed), check(mail, "post")):
        found = {(group["function"], group["kind"], group["count"]) for group in report["groups"]}
        expected = {"job": 1, "schedule": 1, "stage": 1, "outbox row": 5}
        assert (code, found) == (1, {("mail", *pair) for pair in expected.items()})


def test_the_check_skips_the_schedules_that_the_release_replaces(
    shop: Shop, coord_command: Any
) -> None:
    def report() -> None: ...

    old = App(name="shop")
    old.periodic("0 8 * * *", old.job(report))
    vars(sys.modules["checked_shop"])["app"] = App(name="shop")
    with Kit(old) as kit:
        coord_command.cluster = kit._world.cluster
        assert (len(kit.schedules.list()), coord_command(*CHECK).exit_code) == (1, 0)


@pytest.mark.parametrize(("queue", "exit_code"), [("celery.beat", 0), ("celery.beats", 1)])
def test_the_check_leaves_the_work_of_celery_beat_to_beat(
    shop: Shop, coord_command: Any, queue: str, exit_code: int
) -> None:
    beat = App()
    send = beat.job(name="celery.send", queue=queue)(lambda: None)
    with Kit(beat) as kit:
        coord_command.cluster = kit._world.cluster
        beat.schedule("celery.nightly", "0 8 * * *", send)
        send.options(delay=60).enqueue()
        assert coord_command(*CHECK).exit_code == exit_code


@pytest.mark.parametrize(
    ("application", "functions", "queue", "is_skipped"),
    [
        ("app.service", ["track"], "default", True),
        ("app.service", ["track"], "other", False),
        ("app.moved", ["track", "order"], "default", False),  # an earlier release in another module
        (f"app.{__name__}", ["track"], "default", False),  # an earlier release with other functions
        ("", ["track"], "default", False),  # a worker of 0.12.0
    ],
)
def test_the_check_skips_the_work_of_another_application(
    shop: Shop,
    kit: Kit,
    coord_command: Any,
    application: str,
    functions: list[str],
    queue: str,
    is_skipped: bool,
) -> None:
    places = shop.app.places
    known = KnownFunctions(functions=dict.fromkeys(functions, Parameters()))
    entry = WorkerEntry(
        "w", "box", 1, VERSION, (queue,), 1, functions=known.hash, _application=application
    )
    kit.client.put(places.workers + b"w", msgspec.json.encode(entry))
    kit.client.put(places.functions_of(known.hash, "w"), encode_functions(known))
    shop.app.jobs.enqueue("default", Job("track"))
    kit.schedules.set(Schedule("nightly", Job("track"), Cron("0 3 * * *")))
    shop.order.enqueue(1)
    told = coord_command("job", "check", "-A", "checked_shop:app")
    if is_skipped:
        assert told.stdout == "skipped the work of app.service\n1 checked: 1 continues\n"
    else:
        assert told.stdout.endswith("3 checked: 1 continues, 2 stranded\n")
    assert told.exit_code == (0 if is_skipped else 1)
