"""One table of cases has the same outcome through Python, the commands and the HTTP API."""

import asyncio
import shlex
from collections.abc import Callable
from itertools import count
from typing import Any

import pytest
from attrs import frozen
from click.testing import CliRunner

from coord.cli.main import main
from coord.errors import CoordError
from coord.workers import App, Limit, Pipeline, Signal, Stage
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import FlowKeys, Mark, marked
from coord.workers.pipelines.spec import JobTemplate
from tests.dates import far_cron
from tests.workers.console.conftest import browse, reaching

pytestmark = pytest.mark.integration
SPACE = "same/"
shop = App(space=SPACE)
_numbers = count()


@shop.job(name="push")
def push(title: str, percent: int = 100) -> None: ...


# --- subjects, and what is observed of them -------------------------------------------------------


def name(app):
    return f"n{next(_numbers)}"


def schedule(app):
    app.schedule(made := name(app), far_cron(9), push.call("Hello"), overlap="allow")
    return made


def used_key(app):
    app.schedules.run(made := schedule(app), idempotency_key="k")
    return made


def busy_schedule(app):
    app.schedule(made := name(app), far_cron(9), push.call("Hello"))
    app.schedules.run(made)
    return made


def pipeline(app):
    return app.pipelines.start(
        Pipeline("p", (Stage("s", (JobTemplate("push"),), gate=Signal("go")),))
    )


def durable(app):
    return app.jobs.enqueue(name(app), marked(Job("push", due_unix_ms=2**42), Mark(1, 0, 1)))


def ended(app):
    app.jobs.cancel(job := app.jobs.enqueue(name(app), Job("push")))
    return job


def suspended(app):
    keys = FlowKeys(Places(SPACE.encode()), JobId.parse(job := durable(app)))
    record = Record(Kind.SUSPENSION, Status.WAITING, 1, line="shop.py:9", note="no name chrage")

    async def suspend():
        await (await app.store()).client.put(keys.suspension, encode_record(record))

    asyncio.run(suspend())
    return job


def in_paused_queue(app):
    app.jobs.pause(queue := name(app), "deploy")
    return app.jobs.enqueue(queue, Job("push"))


def limited(app):
    app.limits.set("seats", Limit(concurrency=1))
    return app.jobs.enqueue(name(app), Job("push", limits=("seats",)))


def args(app, it):
    return app.schedules.find(it).schedule.job.args


def runs(app, it):
    return len(app.schedules.runs(it))


def signals(app, it):
    return sum(app.flows.view(it).signals.values())


def timed_out(app, it):
    with pytest.raises(TimeoutError) as caught:
        app.handle(it).result(timeout=0.01)
    return str(caught.value)


@frozen
class Case:
    """One request in three ways, where % stands for its subject; each is made twice.

    Attributes:
        says: a part of the answer, or of the refusal.
        leaves: a function that observes the subject afterwards, and what it must return.
    """

    title: str
    subject: Callable[..., Any]
    python: Callable[..., Any]
    command: str
    http: str
    says: str = ""
    is_refused: bool = False
    leaves: tuple[Any, ...] | None = None


def waiting(title, subject, says):
    return Case(title, subject, timed_out, "job show %", "jobs/%/details", says)


CASES = (
    Case("edit an argument", schedule,
         lambda app, it: app.schedules.edit(it, args={"title": "你好"}),
         "schedule set % title=你好",
         'schedules/%/edit {"settings": {"args": {"title": "你好"}}}',
         leaves=(args, {"title": "你好"})),
    Case("misspell an argument", schedule,
         lambda app, it: app.schedules.edit(it, args={"title": "a", "precent": 5}),
         "schedule set % title=a precent=5",
         'schedules/%/edit {"settings": {"args": {"title": "a", "precent": 5}}}',
         "precent", True, (args, {"title": "Hello"})),
    Case("give an unknown zone", schedule, lambda app, it: app.schedules.edit(it, zone="Mars/Base"),
         "schedule set % --zone Mars/Base",
         'schedules/%/edit {"settings": {"zone": "Mars/Base"}}', "Mars/Base", True),
    Case("give a past time", schedule, lambda app, it: app.schedules.edit(it, at="2020-01-01"),
         "schedule set % --at 2020-01-01",
         'schedules/%/edit {"settings": {"at": "2020-01-01"}}', "no future due times", True),
    Case("pause a schedule", schedule, lambda app, it: app.schedules.pause(it), "schedule pause %",
         "schedules/%/pause {}", leaves=(lambda app, it: len(app.schedules.history(it)), 2)),
    Case("pause an unknown schedule", name, lambda app, it: app.schedules.pause(it),
         "schedule pause %", "schedules/%/pause {}", "no schedule", True),
    Case("run without a key", schedule, lambda app, it: app.schedules.run(it), "schedule run %",
         "schedules/%/run {}", leaves=(runs, 2)),
    Case("run with a key", schedule, lambda app, it: app.schedules.run(it, idempotency_key="k"),
         "schedule run % --idempotency-key k", "schedules/%/run#k {}",
         leaves=(runs, 1)),
    Case("run with the key of a program", used_key,
         lambda app, it: app.schedules.run(it, idempotency_key="k"),
         "schedule run % --idempotency-key k", "schedules/%/run#k {}",
         leaves=(runs, 1)),
    Case("use a key for another run", used_key,
         lambda app, it: app.schedules.run(it, overlap=True, idempotency_key="k"),
         "schedule run % --overlap --idempotency-key k",
         'schedules/%/run#k {"overlap": true}', "was used", True, (runs, 1)),
    Case("run beside the last run", busy_schedule, lambda app, it: app.schedules.run(it),
         "schedule run %", "schedules/%/run {}",
         "not ended", True, (runs, 1)),
    Case("backfill the future", schedule,
         lambda app, it: app.schedules.start_backfill(it, "2020-01-01", "2999-01-01"),
         "schedule backfill % --from 2020-01-01 --to 2999-01-01",
         'schedules/%/backfill {"first": "2020-01-01", "last": "2999-01-01"}',
         "an end in the past", True),
    Case("approve a stage", pipeline, lambda app, it: app.pipelines.signal(it, "go"),
         "pipeline signal % go",
         'pipelines/%/signals {"name": "go"}'),
    Case("misspell an approval", pipeline, lambda app, it: app.pipelines.signal(it, "og"),
         "pipeline signal % og",
         'pipelines/%/signals {"name": "og"}', "no gate waits for the signal 'og'", True),
    Case("signal with a key", durable,
         lambda app, it: app.jobs.signal(it, "paid", idempotency_key="k"),
         "job signal % paid --idempotency-key k",
         'jobs/%/signals#k {"name": "paid"}', leaves=(signals, 1)),
    Case("signal an ended job", ended, lambda app, it: app.jobs.signal(it, "paid"),
         "job signal % paid", 'jobs/%/signals {"name": "paid"}',
         "has ended", True),
    waiting("wait for a time", durable, "waits for 2109-05-15"),
    waiting("wait for a fix", suspended, "no name chrage"),
    waiting("wait in a paused queue", in_paused_queue, "is closed by pause: deploy"),
    waiting("wait for a limit", limited, "limit seats"),
)  # fmt: skip


@pytest.fixture(scope="module")
def ways(endpoints):
    """Return an application, and each way as a function that says whether it was refused."""

    def python(case, subject):
        try:
            return False, str(case.python(app, subject))
        except CoordError as error:
            return True, str(error)

    def command(case, subject):
        words = shlex.split(case.command.replace("%", subject))
        env = {"COORD_ENDPOINTS": endpoints, "COORD_APP": f"{__name__}:shop"}
        result = CliRunner().invoke(main, words, env=env)
        return result.exit_code != 0, result.output

    def http(case, subject):
        target, _, body = case.http.replace("%", subject).partition(" ")
        path, _, key = target.partition("#")
        headers = browser.headers | {"content-type": "application/json"}
        headers |= {"idempotency-key": key} if key else {}
        method = "POST" if body else "GET"
        reply = browser.http.request(method, f"/api/v1/{path}", content=body, headers=headers)
        return reply.status_code != 200, reply.text

    app = App(endpoints, space=SPACE)
    app.job(name="push")(push.function)
    with app, browse(reaching(endpoints, SPACE), SPACE, shop) as browser:
        yield app, {"python": python, "command": command, "http": http}


@pytest.mark.parametrize("way", ["python", "command", "http"])
@pytest.mark.parametrize("case", CASES, ids=lambda each: each.title)
def test_each_way_has_the_outcome_of_the_table(ways, case, way):
    app, made = ways
    subject = case.subject(app)
    for _ in range(2):
        is_refused, said = made[way](case, subject)
        assert (is_refused, case.says in said) == (case.is_refused, True), said
    if case.leaves:
        observe, expected = case.leaves
        assert observe(app, subject) == expected
