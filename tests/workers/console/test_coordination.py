"""The routes and pages of keys, leases, locks and services."""

import asyncio
import base64
from contextlib import AsyncExitStack
from urllib.parse import urlencode

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

import coord
from coord.auth.places import SYSTEM
from coord.client import ops
from coord.client.auth import permission
from coord.protocol.model import KeyValue
from coord.recipes import Election, Lock, RWLock, Semaphore
from coord.recipes.registry import Instance, Registry
from coord.testing.local_cluster import started_cluster
from coord.workers.console.coordination import locks
from coord.workers.console.coordination.display import describe_key, key_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.jobs.keys import Places
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.workers.console.conftest import browse, reaching

pytestmark = pytest.mark.integration


@pytest.fixture
def client(endpoints):
    with coord.connect(endpoints) as connected:
        yield connected


def get(browser, path, status=200, **query):
    return browser.get(f"/api/v1/{path}?{urlencode(query)}", status)


def all_pages(browser, path, field, **query):
    pages = [get(browser, path, **query)]
    while pages[-1]["after"]:
        pages.append(get(browser, path, **query, after=pages[-1]["after"]))
    assert len(pages) > 1
    return [each for page in pages for each in page[field]]


def shown(key, value):
    return describe_key(KeyValue(key, value, 1, 1, 1), Places(), full=True).value


@given(st.lists(st.binary() | st.sampled_from([b"\\x41", b"\\", "ü".encode()])).map(b"".join))
def test_any_key_survives_its_text(key):
    assert parse_key(key_text(key)) == key


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        (b"db/password", b"hunter2", ""),
        (b"coord/queue/mail", b"hunter2", ""),
        (b"db", b"\xffhunter2", ""),
        (b"db", b'{"api_key": "hunter2"}', '{\n  "api_key": "(hidden)"\n}'),
        (b"db", b"pg://ann:hunter2@db", "pg://ann:(hidden)@db"),
        (b"db", b"HOST=db\nPASSWORD=hunter2", "(hidden)"),
        (b"db", rb'"{\"token\": \"hunter2\"}"', '"(hidden)"'),
        (b"db", base64.b64encode(b'{"token": "hunter2"}'), "(hidden)"),
        (b"db", b"0.1234567890123456789012", "0.1234567890123456789012"),
        pytest.param(b"db", b"[" * 5000 + b"]" * 5000, "[" * 5000 + "]" * 5000, id="deep"),
    ],
)
def test_values_are_exact_but_for_their_secrets(key, value, expected):
    assert shown(key, value) == expected


def test_pages_list_each_key_and_folder_once(browser, client):
    names = [b"tree/", *(b"tree/%03d" % n for n in range(110)), b"tree/\xff"]
    client.txn(success=[ops.put(name, "") for name in names])
    client.txn(success=[ops.put(f"tree/048/{n}", "") for n in range(120)])
    entries = all_pages(browser, "keys", "entries", prefix="tree/")
    assert entries.pop(50) == {"prefix": "tree/048/", "count": 120}
    assert [parse_key(each["key"]) for each in entries] == names


def test_a_history_goes_back_to_the_creation_or_the_compaction(browser, client):
    revisions = [client.put("counter", str(n)).revision for n in range(23)]
    versions = all_pages(browser, "keys/history", "versions", key="counter")
    assert [int(each["value"]) for each in versions] == list(range(22, -1, -1))
    client.compact(revisions[-2])
    history = get(browser, "keys/history", key="counter")
    assert (len(history["versions"]), history["is_compacted"]) == (2, True)
    assert get(browser, "keys/changes", key="counter", since=revisions[0])["is_cut"]


def test_changes_continue_without_gaps_or_repeats(browser, client):
    client.put("feed/a", "1")
    first = get(browser, "keys/changes", prefix="feed/")
    client.put("feed/a", "2")
    client.delete("feed/a")
    client.put("feeds", "")
    second = get(browser, "keys/changes", prefix="feed/", since=first["revision"])
    changes = [each["change"] for each in second["changes"] + first["changes"]]
    assert changes == ["deleted", "changed", "created"]


def test_leases_and_their_keys_are_paged(browser, client):
    leases = [client.grant(ttl=600).lease for _ in range(52)]
    keys = [f"leased/{n:02}" for n in range(60)]
    client.txn(success=[ops.put(key, "", lease=leases[0]) for key in keys])
    listed = [int(each["id"], 16) for each in all_pages(browser, "leases", "leases")]
    assert [each for each in listed if each in leases] == sorted(leases)
    assert all_pages(browser, f"leases/{leases[0]:x}", "keys") == keys
    get(browser, "leases/ffffffffffffffff", 422)


@pytest.mark.parametrize(
    ("kind", "held", "acquire"),
    [
        ("exclusive", 1, lambda client, _: Lock(client, "line").acquire),
        ("exclusive", 1, lambda client, _: Election(client, "line").campaign),
        ("semaphore", 3, lambda client, _: Semaphore(client, "line", 3).acquire),
        ("read-write", 2, lambda client, n: read_or_write(client, writes=n == 2)),
        ("read-write", 1, lambda client, n: read_or_write(client, writes=n == 0)),
    ],
)
def test_the_holders_are_those_whom_the_recipe_admits(browser, kind, held, acquire):
    async def contend():
        client, leases, tasks = browser.jobs.client, [], []
        async with AsyncExitStack() as stack:
            watch = await stack.enter_async_context(client.watch("line", prefix=True))
            for number in range(4):
                session = await stack.enter_async_context(client.session())
                leases.append(f"{session.lease:016x}")
                tasks.append(asyncio.create_task(acquire(client, number)(session)))
                async for batch in watch:
                    if any(event.kv.lease == session.lease for event in batch.events):
                        break
            await asyncio.gather(*tasks[:held])
            found = await locks.list_locks(await KeySpace.of(browser.jobs), b"line", b"")
            assert all([task.cancel() for task in tasks[held:]])
            await asyncio.wait(tasks)
        return msgspec.to_builtins(found.locks), leases

    (lock,), leases = browser.call(contend)
    assert (lock["kind"], lock["held"]) == (kind, held)
    assert [each["lease"] for each in lock["holders"]] == leases[:held]
    assert [each["lease"] for each in lock["waiters"]] == leases[held:]


def read_or_write(client, writes):
    lock = RWLock(client, "line")
    return lock.write if writes else lock.read


def test_locks_are_found_among_many_keys_and_no_holder_is_guessed(browser, client, monkeypatch):
    monkeypatch.setattr(locks, "SCANNED_MAX", 40)
    lease = client.grant(ttl=600).lease
    client.txn(success=[ops.put(f"many/00/row{n}", "") for n in range(100)])
    client.txn(success=[ops.put(f"many/{n:02}/{lease:x}", "", lease=lease) for n in range(70)])
    found = all_pages(browser, "locks", "locks", prefix="many/")
    assert [each["held"] for each in found] == [None] + [1] * 69


def test_services_are_listed_without_secrets(browser):
    instance = Instance("127.0.0.1:80", 2, {"zone": "a", "token": "hunter2"})
    presence = Registry(browser.jobs.client, "registry/").register("web", instance)
    with browser.http.portal.wrap_async_context_manager(presence):
        (found,) = get(browser, "services", prefix="registry/")["instances"]
    assert (found["service"], found["metadata"]) == ("web", {"zone": "a", "token": "(hidden)"})


def test_a_user_sees_only_what_its_roles_may_read(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            lease = client.grant(ttl=600).lease
            own, other = (f"teams/{team}/{lease:x}" for team in "ab")
            client.txn(success=[ops.put(key, "", lease=lease) for key in (own, other)])
            request = users_on(
                0, *user_ops("ann", "ann", permission("read", "teams/a/", prefix=True))
            )
            client.txn(request.compare, request.success)
        with browse(reaching(cluster.endpoints, "shop/"), "shop/") as browser:
            for path in ("keys", "keys/changes", "leases", "leases/1", "locks", "services"):
                get(browser, path, 401)
            browser.post("/api/log-in", user="ann", password="ann")
            assert get(browser, "keys")["entries"] == [{"prefix": "teams/", "count": 1}]
            assert [each["key"] for each in get(browser, "keys/changes")["changes"]] == [own]
            assert [each["prefix"] for each in get(browser, "locks")["locks"]] == ["teams/a/"]
            assert all(get(browser, path)["is_partial"] for path in ("keys", "locks", "services"))
            get(browser, "keys/history", 403, key=other)
            for path in ("leases", f"leases/{lease:x}"):
                get(browser, path, 403)
            browser.post("/api/log-in", user="root", password=ROOT_PASSWORD)
            assert get(browser, "keys")["entries"] == [{"prefix": "teams/", "count": 2}]
            assert get(browser, "keys", prefix=key_text(SYSTEM))["entries"] == []
            get(browser, "keys/history", 403, key=key_text(SYSTEM + b"x"))
