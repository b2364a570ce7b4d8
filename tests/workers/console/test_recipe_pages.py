"""The pages of settings, services, item queues, partitions and progress, in a real browser.

The users have roles, and work by keyboard at the width of a phone, after the leader was killed.
"""

import os
import signal
from functools import cache

import msgspec
import pytest

from coord.client import ops
from coord.client.config.credentials import Access
from coord.process.user import on_behalf_of
from coord.recipes import Config, Queue
from coord.recipes.progress import Progress
from coord.recipes.services.records import Instance
from coord.testing.local_cluster import started_cluster
from simulation.cluster.actors.users import ROOT_PASSWORD
from tests.workers.console.chromium import KeyboardPage
from tests.workers.console.served import IN_BROWSER, Served, serving
from tests.workers.console.shop_coordination import fill_coordination
from tests.workers.console.test_accessible import OVERFLOWS
from tests.workers.console.test_recipe_routes import SPACE, add_users

pytestmark = [*IN_BROWSER, pytest.mark.timeout(300)]  # each key press is a request
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    root = Access(user="root", password=ROOT_PASSWORD)
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=3) as cluster:
        Served("", cluster.endpoints, SPACE, Access()).do(fill_coordination)
        add_users(cluster.endpoints)
        folder = tmp_path_factory.mktemp("console")
        with serving(cluster.endpoints, folder, space=SPACE, access=root) as served:
            # Only once, because the cluster must keep its quorum for the other tests.
            served.kill_leader = cache(lambda: os.kill(cluster.pid(cluster.leader), signal.SIGKILL))
            yield served


@pytest.fixture
def phone(page):
    page.emulate(390, 844)
    yield KeyboardPage(page._http, page._session.removeprefix("/session/"))
    page._tell("Emulation.clearDeviceMetricsOverride")


def log_in(page, shop, user, path):
    page.open(f"{shop.address}/healthz")
    page._tell("Network.clearBrowserCookies")
    page.open(f"{shop.address}/{path}")
    page.type("[name=user]", user)
    page.type("[name=password]", user)
    page.click("button", "Log in")
    page.wait_for("#live", "live")


def stored(shop, key):
    return shop.do(lambda jobs: jobs.client.get(key)).kvs[0].value.decode()


def test_a_setting_is_edited_and_undone_across_a_conflict_and_a_killed_leader(shop, phone):
    key = "config/search/page_size"

    async def edit_as_bob(jobs):
        with on_behalf_of.set("bob"):
            await Config(jobs.client, "config/search/").set("page_size", 60)

    log_in(phone, shop, "editor", "settings?prefix=config/search/")
    phone.click("td a", "page_size")
    phone.type("[type=number]", "75")
    shop.kill_leader()
    shop.do(edit_as_bob)
    phone.wait_for(".conflict", "bob changed this setting")
    phone.click("form button", "Save")
    phone.wait_for("dialog", "has changed config/search/page_size")
    phone.click("dialog button", "Go back")
    assert stored(shop, key) == "60"
    phone.click("button", "Keep my value")
    phone.confirm("form button", "Save")
    phone.wait_for("td", "editor")
    assert stored(shop, key) == "75"
    phone.open(f"{shop.address}/activity?text=page_size")
    phone.confirm("td button", "Undo")
    assert stored(shop, key) == "60"
    phone.click("td a", key)
    phone.wait_for("caption", "2 compatible")


def test_each_type_has_its_field(shop, phone):
    def edit(name, enter, selector, text):
        phone.open(f"{shop.address}/settings?key=config/search/{name}")
        enter(selector, text)
        phone.confirm("form button", "Save")
        return stored(shop, f"config/search/{name}")

    log_in(phone, shop, "editor", "settings")
    assert edit("fuzzy", phone.choose, "select[name=new_value]", "false") == "false"
    typed = '{"name": "south", "api_key": "(hidden)"}'
    assert edit("backend", phone.type, "textarea", typed) == '{"name":"south","api_key":"k-2"}'
    phone.open(f"{shop.address}/settings?key=config/search/timeout")
    phone.type("[name=new_value]", "soon\n")
    phone.wait_for("dialog", "Programs would reject this value")


def test_an_instance_is_drained_and_a_queue_is_released(shop, phone):
    log_in(phone, shop, "editor", "services?service=checkout")
    shop.kill_leader()
    phone.click("td button", "Drain")
    phone.choose("dialog select", "permanent")
    phone.wait_for("dialog", "until the drain is ended")
    phone.type("dialog [name=reason]", MARKUP)
    phone.click("dialog button", "Drain")
    phone.wait_for("td", f"By editor, permanently: {MARKUP}")
    phone.confirm("td button", "End drain")
    phone.wait_for("caption", "2 healthy, 1 unhealthy")
    phone.open(f"{shop.address}/gates")
    phone.click("li a", "queues/imports/")
    phone.confirm("button", "Send signal")
    phone.wait_for(".conditions", "1 of 3 met")
    phone.confirm("td button", "Retry")
    phone.wait_for(".empty", "No item is dead")
    assert shop.do(lambda jobs: Queue(jobs.client, "queues/imports/").counts()).ready == 13


def test_a_reader_sees_live_text_as_text_and_no_buttons(shop, phone):
    text = MARKUP + "x" * 80

    def write(*steps):
        shop.do(lambda jobs: jobs.client.txn(success=steps))

    def reporting(done):
        return ops.put(f"progress/{text}", msgspec.json.encode(Progress(done, 10, text, text)))

    write(
        ops.put(f"config/{text}/{text}", text),
        ops.put(f"services/{text}/a:1", msgspec.json.encode(Instance("a:1", 1, {text: text}))),
        ops.put(f"queues/{text}/dead/1", text),
        ops.put(f"queues/{text}/tries/1/5", text),
        ops.put(f"collectors/items/{text}"),
        reporting(1),
    )
    log_in(phone, shop, "reader", "settings")
    shop.kill_leader()
    for path in (
        "settings", f"settings?key=config/{text}/{text}", "services", "items",
        f"items?prefix=queues/{text}/", "partitions?prefix=collectors/", "progress",
    ):  # fmt: skip
        phone.open(f"{shop.address}/{path}")
        phone.wait_for("#main", text)
        assert not phone.shows("#main :is(img, td button, .form, .gate button)"), path
        assert not phone.run(OVERFLOWS), path
    write(reporting(7))
    phone.wait_for("td", "70%")


def test_the_menu_has_only_the_sections_with_content(shop, page):
    log_in(page, shop, "searcher", "keys")
    page.wait_for("nav a", "Settings")
    for title in ("Services", "Item queues", "Partitions", "Progress", "Builds", "Pipelines"):
        assert not page.shows("nav a", title)
