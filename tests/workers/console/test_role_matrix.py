"""Every ready-made role tries every operation by client, command and HTTP, on a real member.

The table in docs/operations/users.md is the outcome. A failure prints the right cells.
"""

import json
import shlex
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import pytest
from attrs import frozen
from click.testing import CliRunner

import coord
from coord.auth import records
from coord.cli.main import main
from coord.cli.security.ready_made_roles import kinds, permissions_of
from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Approval, Gate, Pipeline, Signal, Stage
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.jobs.job import Attempt, Job, JobId, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import transitions
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys, Mark, marked
from coord.workers.jobs.logs import LogPiece, encode_piece, follow_log
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Rule
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.worker_registry import WorkerCommand, WorkerEntry, send_command
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.workers.console.conftest import Browser, browse, reaching

pytestmark = pytest.mark.integration
AT = Places()
PAGE = Path(__file__).parents[3] / "docs" / "operations" / "users.md"
KINDS = ("viewer", "reviewer", "signaller", "enqueuer", "worker", "operator")
RESTRICTABLE = ("viewer", "signaller", "enqueuer")
DENIED = "permission denied"
PIPELINE = Pipeline("p", (Stage("s", (JobTemplate("f"),), gate=Signal("go")),))
shop = App()


@shop.job
def f() -> None: ...


class World:
    """Makes the subjects of operations as root, each with a queue; no worker runs."""

    def __init__(self, endpoints: str, root: coord.Client, app: App, folder: Path) -> None:
        self.endpoints, self.root, self.app, self.folder = endpoints, root, app, folder
        self._numbers = count()

    def queue(self, queue: str) -> str:
        return queue

    def name(self, _queue: str) -> str:
        return f"n{next(self._numbers)}"

    def waiting(self, queue: str) -> str:
        return self.app.jobs.enqueue(queue, Job("f", due_unix_ms=2**42))

    def retrying(self, queue: str) -> str:
        job = Job("f", due_unix_ms=2**42).with_attempt(Attempt(1, "ValueError"))
        return self.app.jobs.enqueue(queue, job)

    def retrying_step(self, queue: str) -> str:
        job = Job("f", due_unix_ms=2**42, failed_step=Attempt(1, "ValueError"))
        return self.app.jobs.enqueue(queue, marked(job, Mark(1, 0, 1)))

    def durable(self, queue: str) -> str:
        return self.app.jobs.enqueue(queue, marked(Job("f", due_unix_ms=2**42), Mark(1, 0, 1)))

    def running(self, queue: str) -> str:
        job_id, at = self.app.jobs.enqueue(queue, Job("f"), priority=9), AT.queue(queue)
        self.root.claim(at.ready, at.held_by("w"), self.root.grant(ttl=600).lease)
        return job_id

    def done(self, queue: str, state: State = State.DONE) -> str:
        found = self.app.handle(self.waiting(queue)).status()
        job = Job("f", history=(Attempt(1, "ValueError", log="text"),))
        outcome = JobOutcome(state, "f", attempt=1, log="text")
        move = transitions.end_waiting(AT, found.id, found.kv, job, outcome)
        assert self.root.txn(move.compare, move.ops).succeeded
        return found.id

    def dead(self, queue: str) -> str:
        return self.done(queue, State.DEAD)

    def suspended(self, queue: str) -> str:
        keys = FlowKeys(AT, JobId.parse(self.durable(queue)))
        step = Record(Kind.STEP, Status.FAILED, 1)
        doubt = Record(Kind.SUSPENSION, Status.WAITING, 2, value=encode_value("r"), hint=b"same")
        self.root.put(keys.prefix + f"{RECORDS}ship#1".encode(), encode_record(step))
        self.root.put(keys.suspension, encode_record(doubt))
        return keys.id

    def worker(self, queue: str) -> str:
        entry = WorkerEntry(self.name(queue), "host", 1, "0", (), 1)
        lease = self.root.grant(ttl=600).lease
        self.root.put(AT.workers + entry.name.encode(), msgspec.json.encode(entry), lease=lease)
        self.root.txn(success=announcing(AT, entry.name, lease))  # or it passes for an old one
        return entry.name

    @contextmanager
    def answering_log_requests(self) -> Iterator[None]:
        """Act as the worker of any job whose log is followed: send a line, and end the job."""
        start = self.root.get(AT.log_wishes).revision

        def answer() -> None:
            with self.root.watch(AT.log_wishes, prefix=True, start_revision=start) as watch:
                for kv in (event.kv for batch in watch for event in batch.events):
                    if kv.key == AT.log_wishes:
                        return
                    if kv.lease:
                        self._send_last_line(kv.key)

        with ThreadPoolExecutor(1) as pool:
            answering = pool.submit(answer)
            try:
                yield
            finally:
                self.root.put(AT.log_wishes)
            answering.result()

    def _send_last_line(self, request: bytes) -> None:
        job_id = JobId.parse(AT.job_of_log_wish(request))
        piece = ops.put(AT.log_piece(request), encode_piece(LogPiece(1, "w", 0, b"text", True)))
        end_ops = transitions.end_steps(
            AT, job_id, Job("f"), JobOutcome(State.DONE, "f", attempt=1)
        )
        held = AT.queue(job_id.queue).held_by("w") + job_id.item.encode()
        self.root.txn(success=[piece, ops.delete(held), *end_ops])

    def schedule(self, queue: str) -> str:
        self.app.schedule(name := self.name(queue), "@daily", f.options(queue=queue).call())
        return name

    def gate(self, queue: str) -> str:
        self.app.gates.set(Gate(name := self.name(queue), Signal("go")))
        return name

    def pipeline(self, _queue: str) -> str:
        return self.app.pipelines.start(PIPELINE)

    def approval(self, _queue: str) -> str:
        stage = Stage("s", (JobTemplate("f"),), gate=Approval("go"))
        return self.app.pipelines.start(Pipeline("p", (stage,)))

    def pipeline_file(self, _queue: str) -> str:
        (path := self.folder / "p.json").write_bytes(msgspec.json.encode(PIPELINE))
        return str(path)


@frozen
class Operation:
    """One operation in three ways, where % stands for its subject; None: there is no such way."""

    title: str
    subject: Callable[[World, str], str]
    client: Callable[[App, str], object] | None
    command: str | None
    http: str | None


async def read_live_log(app: App, job_id: str) -> None:
    pieces = follow_log(await app.store(), JobId.parse(job_id))
    assert [piece.data async for piece in pieces] == [b"text"]


async def drain(app: App, worker: str) -> None:
    assert await send_command((await app.store()).client, AT, worker, WorkerCommand.DRAIN)


IDS = '{"ids": ["%"]}'
GO = '{"name": "go"}'
OPERATIONS = (
    Operation("list jobs", World.queue, lambda app, it: app.jobs.list(it, "dead", 1),
              "job list % --state dead --limit 1", "jobs?queue=%&limit=1"),
    Operation("read arguments", World.waiting, lambda app, it: app.handle(it).status(),
              "job show %", "jobs/%/details"),
    Operation("read results", World.done, lambda app, it: app.handle(it).result(),
              "job wait %", "jobs/%"),
    Operation("read errors and logs", World.dead, lambda app, it: app.handle(it).wait(),
              "job logs %", "jobs/%/cause"),
    Operation("read groups of errors", World.queue, None, "errors %", "errors?queue=%"),
    Operation("read progress", World.running, lambda app, it: app.handle(it).progress(),
              "job show %", "jobs/%/details"),
    Operation("read journals", World.durable, lambda app, it: app.flows.history(it),
              "job history %", "jobs/%/details"),
    Operation("read published state", World.durable, lambda app, it: app.handle(it).get_state("s"),
              "job state %", None),
    Operation("read streams", World.done, lambda app, it: list(app.handle(it).stream()),
              "job stream %", None),
    Operation("follow a live log", World.running, lambda app, it: app.wait(read_live_log(app, it)),
              "job logs % --follow", "jobs/%/log"),
    Operation("enqueue", World.queue, lambda app, it: app.jobs.enqueue(it, Job("f")),
              "job submit f --queue %", 'jobs {"name": "f", "options": {"queue": "%"}}'),
    *(
        Operation(f"cancel a {each.__name__} job", each, lambda app, it: app.jobs.cancel(it),
                  "job cancel %", f"bulk/jobs/cancel {IDS}")
        for each in (World.waiting, World.running, World.durable)
    ),
    Operation("start a delayed job now", World.waiting, lambda app, it: app.jobs.wake(it),
              "job wake %", "jobs/%/wake {}"),
    *(
        Operation(f"end the retries of a {kind}", each, lambda app, it: app.jobs.end_retries(it),
                  "job end-retries %", f"bulk/jobs/end-retries {IDS}")
        for kind, each in (("job", World.retrying), ("step", World.retrying_step))
    ),
    Operation("signal or approve a durable job", World.durable,
              lambda app, it: app.jobs.signal(it, "go"), "job signal % go", f"jobs/%/signals {GO}"),
    Operation("redo a step", World.suspended, lambda app, it: app.flows.redo(it, "ship"),
              "job redo % --from ship --yes", 'jobs/%/redo {"step": "ship"}'),
    Operation("answer a step", World.suspended, lambda app, it: app.flows.answer(it, "ship", 1),
              "job answer % ship 1", 'jobs/%/answer {"step": "ship"}'),
    Operation("resolve a suspension", World.suspended,
              lambda app, it: app.flows.resolve(it, "same"),
              "job resolve % same", 'jobs/%/resolve {"choice": "same"}'),
    Operation("retry a dead job", World.dead, lambda app, it: app.jobs.replay(it),
              "job retry %", f"bulk/jobs/retry {IDS}"),
    Operation("delete a dead job", World.dead, lambda app, it: app.jobs.delete(it),
              "job delete % --yes", f"bulk/jobs/delete {IDS}"),
    Operation("pause a queue", World.queue, lambda app, it: app.jobs.pause(it),
              "queue pause %", "queues/%/pause {}"),
    Operation("set a limit", World.name, lambda app, it: app.limits.set(it, Rule(concurrency=1)),
              "limit set % --concurrency 1", 'limits/%/set {"concurrency": 1}'),
    Operation("read a pipeline", World.pipeline, lambda app, it: app.pipelines.spec(it),
              "pipeline show %", "pipelines/%/details"),
    Operation("start a pipeline", World.pipeline_file, lambda app, _: app.pipelines.start(PIPELINE),
              "pipeline start %", None),
    Operation("approve a stage", World.approval, lambda app, it: app.pipelines.signal(it, "go"),
              "pipeline approve % go", f"pipelines/%/signals {GO}"),
    Operation("reject a stage", World.approval,
              lambda app, it: app.pipelines.reject(it, "go", "wrong"),
              "pipeline reject % go --reason wrong",
              'pipelines/%/reject {"name": "go", "reason": "wrong"}'),
    Operation("cancel a pipeline", World.pipeline, lambda app, it: app.pipelines.cancel(it),
              "pipeline cancel % --yes", "pipelines/%/cancel {}"),
    Operation("read a schedule", World.schedule, lambda app, it: app.schedules.find(it),
              "schedule show %", "schedules/%"),
    Operation("run a schedule", World.schedule, lambda app, it: app.schedules.run(it),
              "schedule run %", "schedules/%/run {}"),
    Operation("edit a schedule", World.schedule, lambda app, it: app.schedules.pause(it),
              "schedule pause %", "schedules/%/pause {}"),
    Operation("signal a gate", World.gate, lambda app, it: app.gates.signal(it, "go"),
              "gate signal % go", 'gates/%/signal {"signal": "go"}'),
    Operation("drain a worker", World.worker, lambda app, it: app.wait(drain(app, it)),
              "worker drain %", "workers/%/drain {}"),
    Operation("read the activity log", World.name, None, "activity --limit 1", "activity"),
    Operation("manage users", World.name, None, "user add % --no-password", None),
)  # fmt: skip


@frozen
class User:
    """Tells whether each way lets it do something; any failure but a denial is raised."""

    name: str
    world: World
    app: App
    browser: Browser

    def may(self, operation: Operation, queue: str) -> bool:
        ways: dict[Callable[[Any, str], bool], object] = {
            self.by_client: operation.client,
            self.by_command: operation.command,
            self.by_http: operation.http,
        }
        found = [way(how, operation.subject(self.world, queue)) for way, how in ways.items() if how]
        assert len(set(found)) == 1, f"{self.name} in {queue}: the ways differ: {found}"
        return found[0]

    def by_client(self, call: Callable[[App, str], object], subject: str) -> bool:
        try:
            call(self.app, subject)
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            return False
        return True

    def by_command(self, line: str, subject: str) -> bool:
        env = {
            "COORD_ENDPOINTS": self.world.endpoints,
            "COORD_USER": self.name,
            "COORD_PASSWORD": "x",
        }
        result = CliRunner().invoke(main, shlex.split(line.replace("%", subject)), env=env)
        assert (result.exit_code != 0) == (DENIED in result.output), (self.name, result.output)
        return result.exit_code == 0

    def by_http(self, request: str, subject: str) -> bool:
        path, _, body = request.replace("%", subject).partition(" ")
        headers = self.browser.headers | {"content-type": "application/json"}
        method = "POST" if body else "GET"
        reply = self.browser.http.request(method, f"/api/v1/{path}", content=body, headers=headers)
        assert reply.status_code == 200 or DENIED in reply.text, (self.name, reply.text)
        return DENIED not in reply.text


@pytest.fixture(scope="module", params=["today", "0.4.0"])
def users(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, User]]:
    assert sorted(KINDS) == list(kinds())
    roles = {kind: permissions_of(kind, AT.space, ()) for kind in KINDS}
    roles |= {f"{kind} of mail": permissions_of(kind, AT.space, ["mail"]) for kind in RESTRICTABLE}
    # The rows hold without isolation too, which only adds shared keys and groups.
    roles["enqueuer of mail"] = permissions_of("enqueuer", AT.space, ["mail"], isolated=True)
    if request.param == "0.4.0":  # as that release has stored them
        golden = json.loads((Path(__file__).parents[2] / "golden/roles-0.4.json").read_text())
        old = roles.keys() - {"reviewer"}
        stored = {name: golden[name.replace(" of ", "-")]["stored"] for name in old}
        roles |= {name: records.roles.decode(bytes.fromhex(stored[name])).granted for name in old}
    folder = tmp_path_factory.mktemp("roles")
    with started_cluster(folder, nodes=1) as cluster, ExitStack() as stack:
        at, enter = cluster.endpoints, stack.enter_context
        root = enter(coord.connect(at, user="root", password=ROOT_PASSWORD))
        made = users_on(0, *(op for name in roles for op in user_ops(name, "x", *roles[name])))
        assert root.txn(made.compare, made.success).succeeded
        world = World(at, root, enter(App(at, user="root", password=ROOT_PASSWORD)), folder)
        enter(world.answering_log_requests())
        found = {}
        for name in roles:
            browser = enter(browse(reaching(at, "coord/"), "coord/", shop))
            browser.post("/api/log-in", user=name, password="x")
            found[name] = User(name, world, enter(App(at, user=name, password="x")), browser)
        yield found


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda each: each.title)
def test_the_documented_role_matrix_matches_the_permissions(
    users: dict[str, User], operation: Operation
) -> None:
    cells = ["yes" if users[kind].may(operation, "mail") else "no" for kind in KINDS]
    for kind in RESTRICTABLE:
        user = users[f"{kind} of mail"]
        is_allowed = user.may(operation, "mail")
        assert not (is_allowed and user.may(operation, "mail.pay"))
        cells.append("own" if is_allowed else "no")
    rows = (line.strip("| ").split(" | ") for line in PAGE.read_text().splitlines())
    assert [row[1:] for row in rows if operation.title in row[0].split(", ")] == [cells]
