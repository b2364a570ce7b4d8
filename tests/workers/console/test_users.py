"""Log-ins to a console on a cluster with users."""

import asyncio
import base64
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import coord
from coord.auth import tokens
from coord.client.config.credentials import Access
from coord.errors import CoordError
from coord.testing.local_cluster import LocalProcesses, started_cluster
from coord.workers import roles
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.schedules.scheduler import requested_runs
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.workers.console.chromium import Page
from tests.workers.console.conftest import Browser, browse, reaching
from tests.workers.console.served import IN_BROWSER, bury, serving

pytestmark = pytest.mark.integration
SPACE = "shop/"
QUEUES = ("mail", "other")
EVERY_MINUTE = {"type": "every", "interval_ms": 60_000}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalProcesses]:
    """Start a cluster with a user for each ready-made role; the password is the name."""
    at = SPACE.encode()
    with started_cluster(tmp_path_factory.mktemp("users"), nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            people = (
                *user_ops("viewer", "viewer", *roles.viewer(at)),
                *user_ops("reviewer", "reviewer", *roles.reviewer(at)),
                *user_ops("stranger", "stranger", *roles.viewer(b"other/")),
                *user_ops("enqueuer", "enqueuer", *roles.enqueuer(at)),
                *user_ops("mailer", "mailer", *roles.enqueuer(at, ("mail",))),
                *user_ops("team", "team", *roles.viewer(at, ("team",))),
                *user_ops("operator", "operator", *roles.operator(at)),
                *user_ops("mia", "mia", *roles.operator(at, schedules=("push-*", "letter"))),
                *user_ops("ned", "ned", *roles.operator(at, schedules=("news-*",))),
                *user_ops("worker", "worker", *roles.worker(at)),
            )
            request = users_on(0, *people)
            assert client.txn(request.compare, request.success).succeeded
        yield cluster


@pytest.fixture
def browser(cluster: LocalProcesses, monkeypatch: pytest.MonkeyPatch) -> Iterator[Browser]:
    from coord.workers.console import sessions

    monkeypatch.setattr(sessions, "WRONG_S", 0)
    with browse(reaching(cluster.endpoints, SPACE), SPACE) as found:
        yield found


def log_in(browser: Browser, user: str) -> None:
    browser.post("/api/log-in", user=user, password=user)


def test_without_a_login_all_requests_are_refused(browser: Browser) -> None:
    assert "login required" in browser.get("/api/v1/overview", 401)["error"]
    assert "login required" in browser.get("/api/v1/members", 401)["error"]
    assert "login required" in browser.get("/api/v1/problems", 401)["error"]
    assert browser.get("/api/v1/jobs/mail:5000000000000012a0000/log", 401)["error"]
    assert browser.post("/api/v1/queues/mail/pause", 401)["outcome"] == "not done"
    for action in ("retry", "cancel", "delete", "wake"):
        browser.post(f"/api/v1/bulk/jobs/{action}", 401, ids=["mail:5000000000000012a0000"])
    assert not browser.get("/api/session")["logged_in"]


def test_problems_are_refused_to_a_user_who_may_not_read_them(browser: Browser) -> None:
    browser.http.headers.update(browser.headers)  # without them, the cookie is ignored
    log_in(browser, "stranger")
    assert "permission denied" in browser.get("/api/v1/problems", 403)["error"]
    log_in(browser, "viewer")
    assert "does not answer" not in str(browser.get("/api/v1/problems"))


def test_edits_are_recorded_with_the_name_of_the_user(browser: Browser) -> None:
    log_in(browser, "operator")
    browser.post(
        "/api/v1/schedules", name="daily", settings={"job": "report", "rule": EVERY_MINUTE}
    )
    browser.post("/api/log-in", user="root", password=ROOT_PASSWORD)
    browser.post("/api/v1/schedules/daily/pause")
    history = browser.get("/api/v1/schedules/daily")["history"]
    assert [(edit["by"], edit["user"]) for edit in history] == [
        ("operator", "operator"),
        ("root", "root"),
    ]


def test_a_role_for_some_schedules_changes_only_those(
    browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requested_runs, "ANSWER_S", 0)
    log_in(browser, "mia")
    rights = browser.get("/api/v1/rights")
    assert {action: each for action, each in rights.items() if each} == {
        "schedules": ["letter", "push-*"],
        "schedules/run": ["letter", "push-*"],
    }
    for at in ("/api/v1/schedules/push-monday", "/api/v1/schedules/letter"):
        settings = {"job": "report", "cron": "@daily"}
        browser.post("/api/v1/schedules", name=at.rpartition("/")[2], settings=settings)
        assert "no worker" in browser.post(f"{at}/run", 503)["error"]
        browser.post(f"{at}/backfill", first="2020-01-01", last="2020-01-02")
        for action in ("backfill/pause", "pause", "resume", "undo", "remove"):
            browser.post(f"{at}/{action}")
    for name in ("letters", "push", "billing"):
        browser.post(
            "/api/v1/schedules", 403, name=name, settings={"job": "report", "cron": "@daily"}
        )
    for about, status in (("schedule letter", 200), ("schedule letters", 403), ("queue a", 403)):
        seen = [{"about": about, "problem": "missed", "extent": [1, 0]}]
        for action in ("acknowledge", "withdraw"):
            browser.post(f"/api/v1/problems/{action}", status, problems=seen)
    assert "letter" in str(browser.get("/api/v1/activity?text=mia+remove"))


def test_a_reviewer_is_offered_approvals_and_rejections_only(browser):
    log_in(browser, "reviewer")
    rights = browser.get("/api/v1/rights")
    assert {action for action in rights if rights[action]} == {
        "pipelines/signal",
        "pipelines/reject",
    }


@pytest.mark.parametrize(("action", "body"), [("signals", {}), ("reject", {"reason": "wrong"})])
def test_a_reviewer_can_repeat_a_decision_with_an_idempotency_key(browser, action, body):
    stage = {"name": "pay", "jobs": [{"name": "pay"}], "gate": {"type": "approval", "name": "ok"}}
    log_in(browser, "operator")
    run = browser.post("/api/v1/pipelines", pipeline={"name": "wages", "stages": [stage]})["id"]
    log_in(browser, "reviewer")
    browser.headers["idempotency-key"] = "click-1"
    path = f"/api/v1/pipelines/{run}/{action}"
    for _ in range(2):
        browser.post(path, name="ok", **body)
    refusal = browser.post(path, 422, name="ok", if_retries=0, **body)
    assert refusal["code"] == "idempotency_key_reused"


def test_a_sheet_derives_names_that_the_role_of_its_first_importer_covers(browser):
    file = base64.b64encode(b"Title,Days,Time\nLunch,daily,11:30").decode()
    path = "/api/v1/schedule-changes/import"
    sheet = {"file": file, "source": "plan", "job": "push", "name_from": ["Title"]}
    log_in(browser, "mia")
    (change,) = browser.post(f"{path}/preview", **sheet)["changes"]
    assert change["name"].startswith("push-lunch-")
    assert browser.post(path, **sheet)["created"] == 1
    for user in ("ned", "operator", "mia"):  # nobody gets a second push from the same file
        log_in(browser, user)
        assert browser.post(f"{path}/recognize", file=file)["source"] == "plan"
        assert not browser.post(f"{path}/preview", **sheet)["changes"]
    browser.post(f"/api/v1/schedules/{change['name']}/remove")


def test_a_role_for_some_schedules_is_offered_their_functions_but_can_use_any(browser):
    log_in(browser, "operator")
    browser.post("/api/v1/schedules", name="refunds", settings={"job": "refund", "cron": "@daily"})
    browser.post("/api/v1/schedules", name="news-a", settings={"job": "push", "cron": "@daily"})
    log_in(browser, "ned")
    assert browser.get("/api/v1/signature")["offered"] == ["push"]
    browser.post("/api/v1/schedules", name="news-b", settings={"job": "refund", "cron": "@daily"})
    assert browser.get("/api/v1/signature")["offered"] == ["push", "refund"]
    log_in(browser, "operator")
    for name in ("refunds", "news-a", "news-b"):
        browser.post(f"/api/v1/schedules/{name}/remove")


def test_a_wrong_password_is_refused(browser: Browser) -> None:
    refused = browser.post("/api/log-in", 401, user="viewer", password="no")
    assert "authentication failed" in refused["error"]
    assert browser.get("/api/v1/overview", 401)
    assert browser.post("/api/log-in", 400, user="viewer", password="")


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_session_cookie_is_protected(browser: Browser, scheme: str) -> None:
    body = {"user": "viewer", "password": "viewer"}
    at = f"{scheme}://127.0.0.1:7480/api/log-in"
    reply = browser.http.post(at, json=body, headers=browser.headers)
    cookie = reply.headers["set-cookie"].lower()
    assert "httponly" in cookie
    assert "samesite=strict" in cookie
    assert ("secure" in cookie) == (scheme == "https")


def test_a_session_ends_with_the_logout(browser: Browser) -> None:
    log_in(browser, "viewer")
    cookies = dict(browser.http.cookies)
    browser.get("/api/v1/overview")
    browser.post("/api/log-out")
    browser.http.cookies.update(cookies)  # a copy of the cookie is useless
    browser.get("/api/v1/overview", 401)


def test_a_login_and_its_logout_reach_every_console(cluster, browser, monkeypatch):
    from coord.workers.console import sessions

    monkeypatch.setattr(sessions, "RENEW_S", 0)
    log_in(browser, "operator")
    with browse(reaching(cluster.endpoints, SPACE), SPACE) as other:
        other.http.cookies.update(browser.http.cookies)
        other.headers = {"x-coord-token": "wrong"}
        other.post("/api/v1/queues/shared/pause", 403)
        other.headers = browser.headers
        other.post("/api/v1/queues/shared/pause")
        other.post("/api/log-out")
    browser.get("/api/v1/overview", 401)
    with (
        pytest.raises(CoordError, match="lease has ended"),
        coord.connect(cluster.endpoints, token=browser.token) as client,
    ):
        client.get(SPACE)
    log_in(browser, "viewer")  # the old cookie is no obstacle


def test_a_logout_closes_the_session_of_an_older_stream(cluster, browser):
    log_in(browser, "viewer")
    token = tokens.parse(browser.token)
    with browse(reaching(cluster.endpoints, SPACE), SPACE) as other:
        other.http.cookies.update(browser.http.cookies)
        stream = other.sessions.bearing(token, is_cookie=True)
        with other.http.portal.wrap_async_context_manager(stream) as session:
            other.http.portal.call(other.sessions._retire, token)  # as after a minute
            other.post("/api/log-out")
            assert other.sessions.find(session) is None


def test_the_lease_of_a_programs_token_is_neither_renewed_nor_revoked(
    cluster, browser, monkeypatch
):
    renewed = []

    async def keep_alive(self, lease, **_):
        renewed.append(lease)

    with coord.connect(cluster.endpoints, user="viewer", password="viewer") as client:
        lease = client.grant(ttl=3600).lease
        browser.http.headers["authorization"] = f"Bearer {client.token(ttl=3600, lease=lease)}"
        with monkeypatch.context() as patch:
            patch.setattr("coord.client.client.Client.keep_alive", keep_alive)
            browser.get("/api/v1/rights")
            browser.post("/api/log-out")
        assert lease not in renewed
        assert client.keep_alive(lease).ttl_ms


@pytest.mark.parametrize("bound", ["AGE_S", "IDLE_S"])
def test_a_session_ends_by_itself(
    browser: Browser, monkeypatch: pytest.MonkeyPatch, bound: str
) -> None:
    from coord.workers.console import sessions

    monkeypatch.setattr(sessions, bound, 0)
    log_in(browser, "viewer")
    browser.get("/api/v1/overview", 401)


ACTS: dict[str, dict[str, Any]] = {
    "queues/mail/pause": {},
    "queues/mail/resume": {},
    "queues/other/pause": {},
    "bulk/jobs/retry": {"match": {"queue": ["mail"], "state": ["dead"]}},
    "bulk/jobs/cancel": {"match": {"queue": ["mail"], "state": ["ready"]}},
    "bulk/jobs/delete": {"match": {"queue": ["mail"], "state": ["dead"]}},
    "limits/scarce/set": {"concurrency": 1},
    "schedules/report/edit": {"settings": {"queue": "other"}},
    "schedules/report/run": {"overlap": True},
    "gates/release/set": {"condition": {"type": "signal", "name": "tested"}},
    "gates/release/signal": {"signal": "tested"},
}
"""One change of each kind that the pages offer."""


def may(rights: dict[str, Any], path: str, queue: str) -> bool:
    """Interpret the rights as the pages do."""
    group, _, act = path.removeprefix("bulk/").partition("/")
    allowed = rights.get(f"{group}/{act.rpartition('/')[2]}", rights.get(group))
    return queue in allowed if isinstance(allowed, list) else bool(allowed)


@pytest.mark.parametrize("user", ["viewer", "enqueuer", "mailer", "operator", "worker"])
def test_pages_offer_what_the_cluster_allows_and_nothing_else(browser: Browser, user: str) -> None:
    browser.post("/api/log-in", user="root", password=ROOT_PASSWORD)
    browser.post("/api/v1/queues/mail/resume")  # another user may have paused it
    if "report" in browser.get("/api/v1/schedule-names")["names"]:
        browser.post("/api/v1/schedules/report/remove")
    browser.post(
        "/api/v1/schedules",
        name="report",
        settings={"job": "report", "rule": EVERY_MINUTE, "queue": "mail"},
    )
    browser.post("/api/v1/gates/release/set", condition={"type": "signal", "name": "tested"})
    store = browser.sessions.of(browser.token).jobs
    browser.call(lambda: store.enqueue_many(NewJob(queue, Job("f")) for queue in QUEUES))
    browser.call(lambda: bury(store, "no reason"))
    browser.call(lambda: store.enqueue("mail", Job("f")))

    log_in(browser, user)
    rights, done = browser.get("/api/v1/rights"), {}
    for path, body in ACTS.items():
        reply = browser.http.post(f"/api/v1/{path}", json=body, headers=browser.headers)
        denied = "permission denied" in reply.text
        assert reply.status_code == (403 if denied else 200), reply.text
        done[path] = not denied
    queue_of = {path: "other" if "other" in path else "mail" for path in ACTS}
    assert {path: may(rights, path, queue) for path, queue in queue_of.items()} == done
    assert any(done.values()) == (user != "viewer")


@pytest.mark.skipif(not shutil.which("chromedriver"), reason="apt-get install chromium-driver")
def test_after_the_login_the_page_offers_what_the_user_may_do(
    cluster: LocalProcesses, tmp_path: Path, page: Page
) -> None:
    access = Access(user="root", password=ROOT_PASSWORD)
    with serving(cluster.endpoints, tmp_path, space=SPACE, access=access) as served:
        served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
        page.open(f"{served.address}/queues")
        enter(page, "viewer", "wrong")
        page.wait_for("[role=alert]", "The user name or password is incorrect")
        enter(page, "viewer", "viewer")
        page.wait_for("td a", "mail")  # the requested page
        assert not page.shows("td button", "Pause")
        page.click("#who button", "Log out")
        enter(page, "operator", "operator")
        page.click("tr:has([href='/queues/mail']) button", "Pause")
        page.click("dialog button", "Pause")
        page.wait_for("tr", "by operator")
        page.click("#who button", "Log out")
        page.wait_for(".log-in")


def enter(page: Page, user: str, password: str) -> None:
    page.type("[name=user]", user)
    page.type("[name=password]", password)
    page.click("button", "Log in")


def test_many_logins_at_once_wait_for_their_turn(cluster: LocalProcesses) -> None:
    from coord.workers.console.sessions import LOG_INS_MAX, Sessions

    async def tokens() -> list[str]:
        async with Sessions(reaching(cluster.endpoints, SPACE)) as sessions:
            log_ins = [sessions.log_in("viewer", "viewer") for _ in range(3 * LOG_INS_MAX)]
            return await asyncio.gather(*log_ins)

    assert len(set(asyncio.run(tokens()))) == 3 * LOG_INS_MAX


@IN_BROWSER[1]
def test_the_pages_follow_the_queues_of_a_role(
    cluster: LocalProcesses, tmp_path: Path, page: Page
) -> None:
    root = Access(user="root", password=ROOT_PASSWORD)
    with serving(cluster.endpoints, tmp_path, space=SPACE, access=root) as served:
        page.open(f"{served.address}/jobs")
        page.type("[name=user]", "team")
        page.type("[name=password]", "team")
        page.click("button", "Log in")
        page.wait_for("#live", "live")
        served.do(lambda jobs: jobs.enqueue("team", Job("later_one")))
        page.click("td a", "later_one")
        page.click("dd a", "team")
        page.wait_for("h1", "Queue team")
        page.wait_for(".facts a", "1")
        for title in ("Errors", "Queues"):
            page.click("nav a", title)
            page.wait_for("h1", title)
            page.wait_for("#live", "live")
        page.click("nav a", "Schedules")
        page.wait_for("main", "You do not have permission to view this page")
        assert page.run("return document.getElementById('live').innerText") == ""
