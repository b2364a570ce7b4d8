"""A role for one queue, against a real member: all of its own jobs, and no key of another's."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

import coord
from coord.auth import records
from coord.cli.main import main
from coord.client import ops
from coord.client.auth import permission
from coord.errors import Refused
from coord.testing.local_cluster import started_cluster
from coord.workers import (
    App,
    BadArguments,
    Flow,
    Gate,
    Order,
    Outbox,
    Relay,
    Signal,
    Unique,
    WhenTaken,
    roles,
)
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, encode_job
from coord.workers.jobs.operations.tag_cancellation import NOT_REACHED, TagCancellation
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Rule
from coord.workers.outbox.receipts import enqueue_rows, shorten_receipts
from coord.workers.outbox.rows import Row
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on

pytestmark = pytest.mark.integration
SPACE, ITEM = b"coord/", "5" + "0" * 20
SMTP = permission("write", "coord/limit/smtp/", prefix=True, pattern="coord/limit/*/*/mail:*")
OWN, OTHER = f"mail:{ITEM}", f"mail2:{ITEM}"


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    queues = ["mail", "slow"]
    given = (*roles.enqueuer(SPACE, queues), *roles.signaller(SPACE, queues), SMTP)
    isolated = (*roles.enqueuer(SPACE, queues, isolated=True), *roles.signaller(SPACE, queues))
    users = {"web": given, "isolated": isolated, "ann": ()}
    with started_cluster(tmp_path_factory.mktemp("roles"), nodes=1) as cluster:
        with App(cluster.endpoints) as app:
            app.limits.set("queue.slow", Rule(concurrency=1))
        with coord.connect(cluster.endpoints) as client:
            client.put("coord/subscription/job.cancelled/alert")
            request = users_on(0, *(op for it in users for op in user_ops(it, it, *users[it])))
            assert client.txn(request.compare, request.success).succeeded
        yield cluster.endpoints


@pytest.fixture(scope="module")
def web(endpoints: str) -> Iterator[coord.Client]:
    with coord.connect(endpoints, user="web", password="web") as client:
        yield client


@pytest.mark.parametrize(
    "options",
    [
        {"delay": 60, "expires_after": 120},
        {"unique": Unique(key="a", window=60, policy=WhenTaken.REPLACE)},
        {"unique": Unique(key="b", policy=WhenTaken.DEBOUNCE), "delay": 60},
        {"order": Order("account.7")},
        {"group": "newsletter"},
        {"partition": "2026-03-02/north", "latest_wins": False},
        {"queue": "slow"},
        {"limits": ["smtp"]},
        {"tags": ["customer:acme"]},
    ],
)
def test_queue_role_enqueues_and_cancels_with_every_index_and_logs_events(endpoints, options):
    with App(endpoints, user="web", password="web") as app:
        send = app.job(name="send", **{"queue": "mail", **options})(lambda: None)
        send.enqueue()
        handle = send.enqueue()
        assert handle.cancel() is State.CANCELLED
        assert app.jobs.queues() == ["mail", "slow"]
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as root:
        events = root.get(f"coord/log/event/{handle.id.queue}:", prefix=True).kvs
    assert json.loads(events[-1].value)["subject"] == handle.id


def test_a_cancellation_by_tag_says_what_a_queue_role_cannot_reach(endpoints):
    for user, password in (("web", "web"), ("root", ROOT_PASSWORD)):
        with App(endpoints, user=user, password=password) as app:
            handle = app.job(name="send", queue="mail", tags=["departed"])(lambda: None).enqueue()
            cancellation = TagCancellation.of_tag(app.wait(app.store()).job_space, "departed")
            preview = app.wait(cancellation.preview(10))
            result = app.jobs.cancel_tagged("departed")
        assert result == {handle.id: State.CANCELLED}
        is_told = user == "web"
        assert (NOT_REACHED in preview.warning, NOT_REACHED in result.warnings) == (is_told,) * 2


@pytest.mark.parametrize(
    ("shared", "own"),
    [
        *(
            ({"unique": Unique(**how)}, {"unique": Unique(**how, per_queue=True)})
            for how in (
                {"key": "c", "policy": "keep"},
                {"key": "d", "policy": "replace", "scope": "queue", "window": 60},
                {"key": "e", "policy": "debounce", "per_run": True},
            )
        ),
        ({"order": "account.8"}, {"order": "mail:account.8"}),
        ({"order": "mail2:account.8"}, {"order": "mail:a/b"}),
        ({"group": "payouts"}, {"group": "mail:news"}),
    ],
)
def test_an_isolated_role_uses_only_the_names_of_its_queues(endpoints, shared, own):
    with App(endpoints, user="isolated", password="isolated") as app:
        send = app.job(name="send", queue="mail")(lambda: None)
        for delay in (0, 60):
            with pytest.raises(Refused, match="permission denied"):
                send.options(**shared, delay=delay).enqueue()
        first, second = (send.options(**own).enqueue() for _ in range(2))
        stands_alone = first.id == second.id or first.status().state is State.CANCELLED
        assert stands_alone == ("unique" in own)
        with App(endpoints, user="root", password=ROOT_PASSWORD) as root:
            (other,) = root.enqueue_many([send.options(**own, queue="mail2").call()])
        assert other.id.queue == "mail2"
        assert second.cancel() is State.CANCELLED


@pytest.mark.parametrize(
    ("options", "ending"),
    [
        ({"queue": "pay"}, "job send: this user may not enqueue into the queue 'pay'"),
        ({"queue": "pay", "delay": 60, "group": "g"}, "into the queue 'pay'"),
        ({"unique": Unique()}, "use Unique(per_queue=True)"),
        ({"order": "account.9"}, "begin it with 'mail:'"),
        ({"group": "payouts"}, "begin the name with 'mail:'"),
    ],
)
def test_a_refused_enqueue_names_its_cause(endpoints, options, ending):
    with App(endpoints, user="isolated", password="isolated") as app:
        send = app.job(name="send", queue="mail")(lambda: None)
        wrong = send.options(**options)
        for attempt in (wrong.enqueue, lambda: app.enqueue_many([send.call(), wrong.call()])):
            with pytest.raises(Refused, match="permission denied: isolated needs") as refused:
                attempt()
            assert str(refused.value).endswith(ending)


def test_a_refusal_for_a_limit_does_not_blame_the_group(endpoints):
    with App(endpoints, user="web", password="web") as app:
        send = app.job(name="send", queue="mail", group="g", limits=["bank"])(lambda: None)
        with pytest.raises(Refused, match=r"limit/bank/[^;]*$"):
            send.enqueue()


@pytest.mark.parametrize("user", ["web", "isolated"])
def test_a_queue_role_lets_its_calls_wait_for_a_failing_job(endpoints, web, user):
    with App(endpoints, user=user, password=user) as app:

        @app.job(queue="mail", delay=600, unique=Unique(key=user, policy="keep", per_queue=True))
        def book(who: str) -> None: ...

        first = book.enqueue("ann").status()
        web.put(first.kv.key, encode_job(msgspec.structs.replace(first.job, tries=5)))
        web.put(app.places.unique(first.job.unique) + first.id.encode())  # as its fifth failure
        bob, cyd = book.enqueue("bob"), book.enqueue("cyd")
        assert len({first.id, bob.id, cyd.id}) == 3
        assert bob.status().id == first.id
        assert cyd.cancel() is app.jobs.cancel(first.id) is State.CANCELLED


def test_an_isolated_role_cannot_have_workers_use_shared_names_for_it(endpoints):
    with App(endpoints, user="isolated", password="isolated") as app:

        @app.job(queue="mail", unique=Unique(per_queue=True))
        def digest(flow: Flow) -> None: ...

        first, second = (app.signal_or_start(digest.call(), "note") for _ in range(2))
        assert (found := digest.find())
        assert first.id == second.id == found.id
        with pytest.raises(Refused, match="log/start/"):  # a worker might start it later
            app.signal_or_start(digest.options(order="account.9").call(), "note")
        mark = Row("2" * 32, 1, NewJob("mail", Job("send", unique="b" * 32), 4, WhenTaken.REPLACE))
        with pytest.raises(Refused, match="outbox/ahead/"):
            app.wait(shorten_receipts(app.wait(app.store()), [(mark, first.id)], 60_000))


@pytest.mark.parametrize(
    ("user", "unique"), [("web", ""), ("web", "a" * 32), ("isolated", "mail:" + "c" * 32)]
)
def test_queue_role_enqueues_an_outbox_row_once(endpoints, user, unique):
    row = Row(
        unique[-32:] or "1" * 32,
        1,
        NewJob("mail", Job("send", unique=unique), 4, WhenTaken.REPLACE),
    )
    with App(endpoints, user=user, password=user) as app:
        store = app.wait(app.store())
        first, second = (
            app.wait(enqueue_rows(store, [row], is_ahead=True))[row.id] for _ in range(2)
        )
        assert app.handle(first).status().id == second
        app.wait(shorten_receipts(store, [(row, app.handle(first).id)], 60_000))


@pytest.fixture
def outbox(endpoints, tmp_path):
    """An outbox whose relay has the queue role, and a connection to its database."""
    with (
        App(endpoints, user="web", password="web") as app,
        closing(sqlite3.connect(tmp_path / "db")) as db,
    ):
        made = Outbox(app, database=f"sqlite:///{tmp_path}/db")
        made.create_table(db)
        yield made, db


def test_queue_role_relays_signals_and_cancellations(outbox):
    outbox, db = outbox
    send = outbox.app.job(name="send", queue="mail")(lambda: None)
    cancelled, signalled = send.enqueue(), send.enqueue()
    row = outbox.add(db, send.call()).id
    for job in cancelled.id, row, OWN:  # the last one is unknown
        outbox.cancel(db, job)
    for note in range(2):
        outbox.signal(db, signalled.id, "note", note)
    db.commit()
    relay = Relay(outbox)
    assert (relay.run_once(), relay.waiting()) == (6, [])
    assert cancelled.status().state is outbox.app.handle(row).status().state is State.CANCELLED


def test_a_cancellation_that_the_relay_may_not_store_holds_up_no_other_row(outbox):
    outbox, db = outbox
    send = outbox.app.job(name="send", queue="mail")(lambda: None)
    outbox.cancel(db, outbox.add(db, send.options(queue="mail2").call()).id)
    allowed = outbox.add(db, send.call()).id
    db.commit()
    relay = Relay(outbox)
    assert relay.run_once() == 1
    assert outbox.find(allowed).queue == "mail"
    (waiting,) = relay.waiting()
    assert waiting.rows == 2
    assert "grant the relay's user a role" in waiting.reason


def test_queue_role_can_signal_or_start(endpoints):
    with App(endpoints, user="web", password="web") as app:

        @app.job(queue="mail", unique=Unique())
        def digest(flow: Flow) -> None: ...

        first, second = (app.signal_or_start(digest.call(), "note") for _ in range(2))
        assert first.id == second.id


@pytest.mark.parametrize("command", ["job show", "limit explain", "pipeline explain"])
def test_queue_role_learns_why_its_job_waits_behind_unreadable_jobs(endpoints, command):
    with App(endpoints, user="root", password=ROOT_PASSWORD) as root:
        root.gates.set(Gate("approval", Signal("go"), queue="slow"))
        send = root.job(name="send", order="shared")(lambda: None)
        send.options(queue="mail2").enqueue()
        job_id = send.options(queue="slow").enqueue().id
        env = {"COORD_ENDPOINTS": endpoints, "COORD_USER": "web", "COORD_PASSWORD": "web"}
        result = CliRunner().invoke(main, [*command.split(), str(job_id)], env=env)
        root.gates.remove("approval")
    assert result.exit_code == 0, result.output
    assert "approval" in result.output
    assert "order key shared" in result.output


PRIVATE = (
    f"queue/mail2/ready/{ITEM}", f"cancel/{OTHER}", f"cancel/undo/{OTHER}", f"due/01/run/{OTHER}",
    f"group/g/ended/{OTHER}", f"group/pipeline.1.s/ended/{OWN}", f"group/@flow.1.x/ended/{OWN}",
    "group/@error/mail2/k/dead/1/1", "group/@run/nightly/1", f"flow/{OTHER}/state/s",
    f"stream/{OTHER}/s/0", f"signal/{OTHER}/go/0", f"progress/{OTHER}", f"log/history/{OTHER}",
    f"log/wish/{OTHER}/1", f"log/piece/{OTHER}/1", "log/event/01", "log/event/mail2:01",
    "log/activity/01", "stacks/w", "schedule/spec/s", "declared/schedule/s", "pipeline/live/1",
)  # fmt: skip
READ_ONLY = (
    f"unique/h/{OTHER}", f"unique/mail:/{OTHER}", f"outbox/1/{OTHER}", "limit/@order.k/line/01",
    f"limit/@order.k/waiting/{OTHER}", "limit/queue.mail/rule", "subscription/job.dead/h",
    f"flow/{OWN}/record/r", f"awaited/{OWN}", f"log/start/{OWN}/mail2:h", "queue/mail/shut/pause",
    f"unique/schedule.nightly/{OWN}", "limit/@order.@fan_out.2.0/line/",
)  # fmt: skip


@pytest.mark.parametrize("key", PRIVATE + READ_ONLY)
def test_plain_requests_are_refused_too(web, key):
    at = f"coord/{key}"
    writes = [ops.put(at), ops.put(at, sequence=True), ops.delete(at), ops.delete(at, prefix=True)]
    for op in [*writes, ops.get(at)] if key in PRIVATE else writes:
        with pytest.raises(Refused, match="permission denied"):
            web.txn(success=[op])


def test_a_role_that_only_appends_to_the_activity_log_records_all_pages_of_an_action(endpoints):
    async def cancel_in_two_pages(app):
        store = await app.store()
        first, *others = [await store.enqueue("mail", Job("send")) for _ in range(3)]
        async with store.activity.acting("console") as record_changes:
            await store.cancel(first, "in pages")
            await record_changes()
            for job_id in others:
                await store.cancel(job_id, "in pages")
        return [others, [first]]

    with App(endpoints, user="web", password="web") as app:
        pages = app.wait(cancel_in_two_pages(app))
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as root:
        kvs = root.get("coord/log/activity/", prefix=True).kvs
    records = [json.loads(kv.value) for kv in reversed(kvs) if b"in pages" in kv.value]
    assert [(it["names"], it["count"]) for it in records] == [(ids, len(ids)) for ids in pages]


def test_a_pattern_allows_no_range_that_begins_with_a_match(web):
    web.delete(f"coord/due/01/run/{OWN}")
    with pytest.raises(Refused, match="permission denied"):
        web.delete(f"coord/due/01/run/{OWN}", range_end="coord/due/02")


def test_commands_grant_show_revoke_and_replace(endpoints):
    def role(line: str) -> str:
        env = {"COORD_ENDPOINTS": endpoints, "COORD_USER": "root", "COORD_PASSWORD": ROOT_PASSWORD}
        result = CliRunner().invoke(main, ["role", *line.split()], env=env)
        assert result.exit_code == 0, result.output
        return result.output

    role("grant ann read --prefix a/")
    role("grant ann write --prefix a/ --pattern a/*/x")
    assert "(prefix a/) matching a/*/x" in role("show ann")
    role("revoke ann --prefix a/ --pattern a/*/x")
    assert role("show ann").count("prefix a/") == 1
    role("add ann --like enqueuer --queue mail --no-isolated --replace")
    assert "prefix coord/unique/mail:)" not in role("show ann")
    assert role("add ann --like enqueuer --queue mail --replace") == "Role ann set\n"
    assert "prefix coord/unique/mail:)" in role("show ann")
    role("add ann --like viewer --queue mail --replace")
    assert "prefix a/" not in role("show ann")
    assert "prefix coord/queue/mail/" in role("show ann")


def test_stored_patterns_stay_readable_and_older_versions_do_not_see_them():
    class OlderRole(msgspec.Struct, array_like=True):
        permissions: tuple[records.Permission, ...]

    stored = bytes.fromhex((Path(__file__).parents[2] / "golden/role-patterns-1.txt").read_text())
    plain, narrow = permission("read", "a"), permission("write", "b/", prefix=True, pattern="b/*x")
    assert records.roles.decode(stored) == records.Role.of([narrow, plain])
    assert msgspec.msgpack.decode(stored, type=OlderRole).permissions == (plain,)


def test_large_calls_of_a_queue_role_reach_a_batch_gate_whole(endpoints):
    with App(endpoints, user="root", password=ROOT_PASSWORD) as root:
        root.gates.set(Gate("batch", Signal("go"), "mail", "empty"))
        with App(endpoints, user="isolated", password="isolated") as app:
            send = app.job(name="send", queue="mail")(lambda: None)
            handles = app.enqueue_many(send.options(group="mail:all").call() for _ in range(600))
        root.gates.remove("batch")
    with coord.connect(endpoints, user="root", password=ROOT_PASSWORD) as client:
        first, last = (int(each.id.item[1:17], 16) for each in (handles[0], handles[-1]))
        marks = [
            client.get("coord/queue/mail/left/@filling/call/", prefix=True, revision=at).count
            for at in (first, last, 0)
        ]
        client.delete("coord/queue/mail/ready/", prefix=True)
    assert first < last
    assert marks == [1, 1, 0]


@pytest.mark.parametrize("policy", ["keep", "debounce"])
def test_unique_key_collision_with_an_unreadable_job_is_reported(endpoints, policy):
    def pair(a: str, b: str) -> None: ...

    name, key = f"pair_{policy}", "{a}-{b}"
    with App(endpoints, user="root", password=ROOT_PASSWORD) as app:
        hidden = app.job(name=name, queue="hidden", unique=Unique(key=key, policy=policy))(pair)
        hidden.enqueue("a-b", "c")
        first = hidden.enqueue("a-b", "c").id
    with App(endpoints, user="web", password="web") as app:
        own = app.job(name=name, queue="mail", unique=Unique(key=key, policy="keep"))(pair)
        assert own.enqueue("a-b", "c").id == first
        with pytest.raises(BadArguments, match="same unique key"):
            own.enqueue("a", "b-c")
