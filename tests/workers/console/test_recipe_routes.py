"""The routes for settings, services, item queues, partitions and progress."""

import asyncio
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import batched
from typing import Literal
from urllib.parse import urlencode
from uuid import uuid4

import msgspec
import pytest

import coord
from coord.client import ops
from coord.client.auth import permission
from coord.client.driver import Driver
from coord.errors import Refused
from coord.process.user import on_behalf_of, process_name
from coord.recipes import Config, Consumer, Gate, Queue, Registry, Signal, SignalGate
from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting
from coord.recipes.parts.setting_history import SettingHistory
from coord.recipes.registry import Instance
from coord.testing.local_cluster import started_cluster
from coord.workers import roles
from coord.workers.console.coordination.values import (
    preview_value,
    show_value,
    with_hidden_parts,
    without_value,
)
from coord.workers.jobs.keys import Places
from simulation.cluster.actors.users import user_ops, users_on
from tests.waiting import until
from tests.workers.console.conftest import browse, reaching
from tests.workers.console.shop_coordination import fill_coordination
from tests.workers.console.shop_recipes import declaring

pytestmark = pytest.mark.integration
SPACE = "shop/"
RECIPES = (
    "config/",
    "config-history/",
    "config-rejected/",
    "services/",
    "queues/",
    "collectors/",
    "progress/",
)
# A drain is written under the lease of its instance. In the sample shop, these keys share it.
ON_SAME_LEASES = ("locks/", "elections/", "catalog/")


def grant(access, *prefixes):
    return [permission(access, prefix, prefix=True) for prefix in prefixes]


USERS = {
    "editor": [*roles.operator(SPACE.encode()), *grant("readwrite", *RECIPES, *ON_SAME_LEASES)],
    "reader": [*roles.viewer(SPACE.encode()), *grant("read", *RECIPES)],
    "searcher": grant("readwrite", "config/search/"),
    "outsider": roles.operator(SPACE.encode()),
}


def add_users(endpoints):
    """Turn logins on. The password of each user is its name."""
    with coord.connect(endpoints) as client:
        request = users_on(0, *(*user_ops(name, name, *role) for name, role in USERS.items()))
        assert client.txn(request.compare, request.success).succeeded


def get(browser, path, status=200, **parameters):
    return browser.get(f"/api/v1/{path}?{urlencode(parameters)}", status)


def post(browser, path, status=200, **body):
    return browser.post(f"/api/v1/{path}", status, **body)


def running(browser, recipe):
    return browser.http.portal.wrap_async_context_manager(recipe)


@pytest.fixture
def prefix():
    return f"{uuid4().hex}/"


@dataclass
class Window:
    hours: int = 1

    def __post_init__(self):
        if self.hours > 24:
            raise ValueError("longer than a day")


def test_only_the_rejection_by_a_validator_is_certain(browser, prefix, monkeypatch):
    config = Config(browser.jobs.client, prefix)
    config.setting("window", Window, Window())
    key = f"{prefix}window"

    def programs():
        found = get(browser, "settings/details", key=key)["programs"]
        return [(each["name"], each["state"]) for each in found]

    with running(browser, config):
        assert until(programs) == [(process_name(), "default")]
        assert (
            "unknown field" in post(browser, "settings/set", 409, key=key, value='{"h":2}')["error"]
        )
        monkeypatch.setattr("coord.workers.actions.recipes.REJECTION_WAIT_S", 20)
        (warning,) = post(browser, "settings/set", key=key, value='{"hours":25}')["warnings"]
        assert "rejects the value" in warning
        assert programs() == [(process_name(), "rejected")]
        monkeypatch.setattr("coord.workers.actions.recipes.REJECTION_WAIT_S", 0)
        post(browser, "settings/set", key=key, value='{"hours":2}')
        assert programs() == [(process_name(), "unconfirmed")]


def test_of_two_edits_of_one_revision_only_one_is_written(browser, prefix):
    key = f"config/{prefix}rate"
    revision = post(browser, "settings/set", key=key, value="1", revision=0)["revision"]
    assert "changed" in post(browser, "settings/set", 409, key=key, value="2", revision=0)["error"]
    history = SettingHistory(browser.jobs.client, key.encode())

    async def race():
        writes = (history.write(value, if_revision=revision) for value in (b"3", b"4"))
        return await asyncio.gather(*writes, return_exceptions=True)

    assert sorted(isinstance(each, Refused) for each in browser.call(race)) == [False, True]


def test_undo_in_activity_spares_a_newer_edit_that_has_no_record(browser, prefix):
    key = f"config/{prefix}rate"

    def offer():
        return get(browser, "activity")["records"][0]["undo"]

    post(browser, "settings/set", key=key, value="1")
    post(browser, "settings/undo", **offer()["body"])  # deletes the setting
    post(browser, "settings/undo", **offer()["body"])
    stale = offer()["body"]

    async def edit_as_bob():
        with on_behalf_of.set("bob"):
            await Config(browser.jobs.client, f"config/{prefix}").set("rate", 2)

    browser.call(edit_as_bob)
    assert offer() is None
    assert "bob has changed" in post(browser, "settings/undo?preview=true", **stale)["refusal"]
    post(browser, "settings/undo", 409, **stale)
    assert get(browser, "settings/details", key=key)["setting"]["value"]["value"] == "2"
    plan = post(browser, "settings/undo?preview=true", key=key, number=3)
    assert plan["warnings"] == ["This also replaces later edits by bob."]


def test_activity_offers_no_undo_of_a_drain_that_was_replaced_or_has_ended(browser, prefix):
    registry = Registry(browser.jobs.client, prefix)
    with running(browser, registry.register("web", Instance("a:80"))):
        post(browser, "services/drain", prefix=prefix, service="web", address="a:80", force=True)
        for change in (partial(registry.drain, permanent=True), registry.undrain):
            browser.call(partial(change, "web", "a:80"))
            assert get(browser, "activity")["records"][0]["undo"] is None


def test_keys_that_are_no_settings_signals_or_items_are_not_changed(browser, prefix):
    for key in (f"{prefix}lock", f"{browser.space}queue/mail/shut"):
        post(browser, "settings/set", 409, key=key, value="1")
        post(browser, "items/signal", 409, prefix=prefix, key=key)
        assert get(browser, "settings/details", key=key)["field"] is None
    queue = browser.jobs.places.queue("mail")
    browser.call(lambda: browser.jobs.client.put(queue.dead + b"1", "a job"))
    post(browser, "items/discard", 409, prefix=queue.prefix.decode(), id="1")


@pytest.mark.parametrize(
    ("stored", "typed", "expected"),
    [
        ('{"n":1,"token":"s"}', '{"n": 2, "token": "(hidden)"}', '{"n":2,"token":"s"}'),
        ('{"a":{"token":"s"},"n":1}', '{"a":{"token":"(hidden)","n":1}}',
         '{"a":{"token":"s","n":1}}'),
        ('{"n":0.10000000000000000001,"token":"s"}', '{"n":0.1,"token":"t"}',
         '{"n":0.10000000000000000001,"token":"t"}'),
        ("pg://ann:s@db", "pg://ann:(hidden)@db", "pg://ann:s@db"),
        ('{"n":1}', '{"n":1,"token":"(hidden)"}', None),
        ('{"pg://ann:s@db":1,"n":1}', '{"pg://ann:(hidden)@db":1,"n":2}', None),
        ("pg://ann:s@db", "pg://ann:(hidden)@other", None),
        ('{"token":"s"}', '{"renamed":"(hidden)"}', None),
        ('["secret","a"]', '["a","(hidden)"]', None),
    ],
)  # fmt: skip
def test_a_placeholder_never_replaces_a_secret(stored, typed, expected):
    shown = show_value(b"config/a/b", stored.encode(), Places())
    if expected is None:
        with pytest.raises(Refused, match="enter its secret again"):
            with_hidden_parts(typed.encode(), stored.encode(), shown)
    else:
        assert with_hidden_parts(typed.encode(), stored.encode(), shown).decode() == expected


def test_a_copied_placeholder_is_not_stored_as_a_new_setting(browser, prefix):
    body = {"key": f"config/{prefix}db", "value": '{"password":"(hidden)"}'}
    assert "enter its secret again" in post(browser, "settings/set", 409, **body)["error"]


def test_a_value_that_is_cut_or_too_large_reveals_no_secret():
    weights = msgspec.json.encode({"x" * 135: 1, f"pg://ann:{'hunter2' * 9}@db": 2})
    assert "hunter" not in preview_value(b"config/a/b", weights, Places()).value
    large = show_value(b"config/a/b", b"password=hunter2" * 5_000, Places())
    assert without_value("Invalid enum value 'password=hunter2'", large) == "Invalid enum value"


def test_no_answer_quotes_a_secret_but_quantities_are_shown(browser, prefix):
    settings = (
        DeclaredSetting.of("password", int, 8642),
        DeclaredSetting.of("token", Literal["a"], "a"),
        DeclaredSetting.of("max_tokens", int, 500),
    )
    details = msgspec.json.encode(DeclaredConfig(settings))
    steps = declaring(RecipeKind.CONFIG, prefix, {"web": 0}, details)
    browser.call(lambda: browser.jobs.client.txn(success=steps))
    body = {"key": f"{prefix}token", "value": "hunter2"}
    answers = [
        post(browser, "settings/set", 409, **body),
        post(browser, "settings/set?preview=true", **body, force=True),
        post(browser, "settings/set", **body, force=True),
        post(browser, "settings/undo?preview=true", key=body["key"]),
        get(browser, "settings/details", key=body["key"]),
        get(browser, "activity"),
        get(browser, "settings/values", prefix=prefix),
    ]
    assert "hunter2" not in repr(answers)
    rows = [(row["name"], row["defaults"], row["is_rejected"]) for row in answers[-1]["settings"]]
    assert rows == [("max_tokens", ["500"], False), ("password", [], False), ("token", [], True)]


def test_a_drain_stays_listed_after_its_instance_stops_and_is_undone_in_activity(browser, prefix):
    name = {"prefix": prefix, "service": "web", "address": "http://a:80"}
    with running(
        browser, Registry(browser.jobs.client, prefix).register("web", Instance("http://a:80"))
    ):
        (instance,) = get(browser, "services", prefix=prefix)["instances"]
        assert (instance["state"], bool(instance["since_unix_ms"])) == ("healthy", True)
        assert "last usable" in post(browser, "services/drain", 409, **name)["error"]
        post(browser, "services/drain", 422, **name, duration="soon")
        post(browser, "services/drain", **name, force=True, reason="private")
    (instance,) = get(browser, "services", prefix=prefix)["instances"]
    assert (instance["state"], instance["lease"]) == ("drained", "")
    (record,) = get(browser, "activity")["records"]
    assert "private" not in repr(record)
    assert record["undo"]["body"] == name
    browser.post(record["undo"]["path"], **name)
    assert get(browser, "services", prefix=prefix)["instances"] == []


def test_the_own_gate_of_a_consumer_is_shown_and_signalled(browser, prefix):
    client = browser.jobs.client
    queue = Queue(client, f"{prefix}mail/")
    gate = Gate(client, f"{prefix}gate", Signal(f"{prefix}go"))
    browser.call(gate.declare)
    browser.call(lambda: queue.put("hello"))
    with running(browser, client.session()) as session:
        consumer = Consumer(queue, session, "worker-1", gate)
        assert not browser.call(consumer.try_take)
        (shown,) = get(browser, "items/details", prefix=f"{prefix}mail/")["gates"]
        assert (shown["is_closed"], shown["condition"]["subject"]) == (True, f"{prefix}go")
        post(browser, "items/signal", prefix=f"{prefix}mail/", key=f"{prefix}go")
        assert browser.call(consumer.try_take)
        details = get(browser, "items/details", prefix=f"{prefix}mail/")
        assert (details["queue"]["closed_gates"], details["holders"]) == (0, {"worker-1": 1})


def test_the_signal_gate_of_a_consumer_is_shown_and_opened(browser, prefix):
    client = browser.jobs.client
    queue = Queue(client, f"{prefix}mail/")
    signal = {"prefix": f"{prefix}mail/", "key": f"{prefix}go"}

    def shown():
        details = get(browser, "items/details", prefix=signal["prefix"])
        (gate,) = details["gates"]
        condition = gate["condition"]
        return details["queue"]["closed_gates"], condition["may_signal"], condition["message"]

    browser.call(lambda: queue.put("hello"))
    with running(browser, client.session()) as session:
        consumer = Consumer(queue, session, "worker-1", SignalGate(client, signal["key"]))
        assert not browser.call(consumer.try_take)
        assert shown() == (1, True, "")
        token = post(browser, "items/signal?preview=true", **signal)["token"]
        post(browser, f"items/signal?expect={token}", **signal, message="tested")
        assert browser.call(consumer.try_take)
        assert shown() == (0, False, "tested")


@contextmanager
def own_console(folder):
    with (
        started_cluster(folder, nodes=1) as cluster,
        browse(reaching(cluster.endpoints, SPACE), SPACE) as browser,
    ):
        yield browser, cluster.endpoints


def test_each_user_reads_and_changes_only_what_its_roles_allow(tmp_path):
    item = {"prefix": "queues/imports/", "id": f"{1:020x}"}
    changes = {
        "settings/set": {"key": "config/payments/retries", "value": "97531"},
        "settings/undo": {"key": "config/search/page_size"},
        "services/drain": {"service": "checkout", "address": "10.0.4.11:8080"},
        "services/undrain": {"service": "search", "address": "10.0.4.15:8080"},
        "items/signal": {"prefix": "queues/imports/", "key": "queues/imports/gate/signal"},
        "items/retry": item,
    }
    lists = {
        "settings/values": "settings", "services": "instances", "items": "queues",
        "partitions": "partitioners", "progress": "tasks",
    }  # fmt: skip
    with own_console(tmp_path) as (browser, endpoints):
        assert get(browser, "sections") == []
        browser.call(lambda: fill_coordination(browser.jobs))
        add_users(endpoints)

        def log_in(user):
            browser.post("/api/log-in", user=user, password=user)

        for path in (*lists, "sections"):
            get(browser, path, 401)
        for user in ("outsider", "reader"):
            log_in(user)
            for path, body in (changes | {"items/discard": item}).items():
                reply = browser.http.post(f"/api/v1/{path}", json=body, headers=browser.headers)
                assert reply.status_code == 403, (user, path)
            assert {bool(get(browser, path)[rows]) for path, rows in lists.items()} == {
                user == "reader"
            }
        assert get(browser, "sections") == [
            "items",
            "partitions",
            "progress",
            "services",
            "settings",
        ]
        assert get(browser, "settings/details", key="config/search/page_size")["field"] is None
        assert not any(each["may_change"] for each in get(browser, "services")["instances"])

        log_in("searcher")
        assert [*get(browser, "settings/values")["applications"]] == ["config/search/"]
        assert get(browser, "sections") == ["settings"]
        key = "config/search/ranking"
        details = get(browser, "settings/details", key=key)
        assert details["edits"] is None
        post(
            browser, "settings/set", key=key, value="price", revision=details["setting"]["revision"]
        )

        log_in("editor")
        for path, body in changes.items():
            post(browser, path, **body)
        records = get(browser, "activity")["records"]
        assert [record["by"] for record in records] == ["editor"] * len(changes)
        assert sum(bool(record["undo"]) for record in records) == 3

        log_in("outsider")
        assert get(browser, "sections") == []
        records = get(browser, "activity")["records"]
        assert not any(record["undo"] or "97531" in record["detail"] for record in records)
        get(browser, "settings/details", 403, key="config/payments/retries")
        get(browser, "items/details", 403, prefix="queues/imports/")
        post(browser, "settings/set?preview=true", 403, **changes["settings/set"])


def many(count):
    """Yield the writes of `count` settings, instances, queues, dead items, items and tasks."""
    settings = tuple(DeclaredSetting.of(f"s{number}", int, 0) for number in range(count))
    programs = dict.fromkeys(map(str, range(count)), 0)
    details = msgspec.json.encode(DeclaredConfig(settings))
    yield from declaring(RecipeKind.CONFIG, "config/a/", programs, details)
    yield from declaring(RecipeKind.INSTANCE, "services/web/", programs)
    yield from declaring(RecipeKind.PARTITIONER, "logs/", {})
    for number in range(count):
        instance = Instance(f"host-{number}:80")
        yield ops.put(f"config/a/s{number}", "1")
        yield ops.put(f"services/web/{instance.address}", msgspec.json.encode(instance))
        yield ops.put(f"queues/q{number}/ready/1")
        yield ops.put(f"queues/mail/dead/{number}")
        yield ops.put(f"logs/items/{number}")
        yield ops.put(f"progress/{number}", '{"done":1}')


def test_a_page_needs_few_round_trips_with_a_thousand_of_everything(tmp_path, monkeypatch):
    budgets = {
        "settings/values": 4,
        "settings/details?key=config/a/s1": 4,
        "services": 3,
        "services?after=services/web/host-5": 5,
        "items": 5,
        "items?closed=true": 7,
        "items/details?prefix=queues/mail/": 7,
        "partitions": 2,
        "partitions/details?prefix=logs/": 2,
        "progress": 2,
        "sections": 2,
    }
    requests = []
    read = Driver.read

    def count_read(driver, request, *arguments, **options):
        requests.append(request)
        return read(driver, request, *arguments, **options)

    def count(path):
        requests.clear()
        browser.get(f"/api/v1/{path}")
        return len(requests)

    with own_console(tmp_path) as (browser, endpoints):
        with coord.connect(endpoints) as client:
            for steps in batched(many(1_000), 1_000, strict=False):
                client.txn(success=steps)
        monkeypatch.setattr(Driver, "read", count_read)
        assert {path: count(path) for path in budgets} == budgets
        for name in ("q900", "q999"):  # the second is the 1,001st queue
            gate = Queue(browser.jobs.client, f"queues/{name}/").gate
            browser.call(partial(gate.set, Signal("go")))
        first = get(browser, "items", closed="true")
        second = get(browser, "items", closed="true", after=first["after"])
        closed = [[row["prefix"] for row in page["queues"]] for page in (first, second)]
        assert (closed, second["after"]) == ([["queues/q900/"], ["queues/q999/"]], "")
        assert get(browser, "settings/values")["count"] == 1_000
        assert get(browser, "services")["services"][0]["healthy"] == 1_000
        for path, rows, name in (
            ("settings/values", "settings", "key"),
            ("services", "instances", "key"),
            ("items", "queues", "prefix"),
            ("progress", "tasks", "key"),
        ):
            first = get(browser, path)
            second = get(browser, path, after=first["after"])
            assert first[rows][-1][name] < second[rows][0][name] == first["after"]
