"""Schedules under /api/v1, at a console in this process."""

from functools import partial

import pytest

from coord.workers.jobs.states import State
from tests.dates import far_cron

pytestmark = pytest.mark.integration
AT = "/api/v1/schedules"
YEARLY = {"job": "push", "cron": far_cron(9), "overlap": "allow"}


def create(browser, name, **settings):
    return browser.post(AT, name=name, settings=YEARLY | settings)


def keyed(browser, path, key, status=200, **body):
    reply = browser.http.post(path, json=body, headers={"idempotency-key": key})
    assert reply.status_code == status, reply.text
    return reply.json()


def names(page):
    return [each["name"] for each in page["schedules"]]


def waiting(browser):
    return browser.call(partial(browser.jobs.counts, "default"))[State.READY]


@pytest.mark.parametrize("how", ["plain", "keyed"])
def test_a_backfill_reports_the_runs_it_skips(browser, how):
    create(browser, "n", cron="0 9 * * *")
    assert browser.post(f"{AT}/n/run", due="2025-12-20", dry_run=True)["plan"] == [
        "a new run starts, with all its jobs"
    ]
    assert waiting(browser) == 0
    browser.post(f"{AT}/n/run", due="2025-12-20")
    path = f"{AT}/n/backfill"
    post = partial(keyed, browser, path, "k") if how == "keyed" else partial(browser.post, path)
    (warning,) = post(first="2025-12-20", last="2025-12-21")["warnings"]
    assert warning.startswith("1 due time is skipped")


def test_a_repeated_backfill_gets_the_answer_that_was_lost(browser):
    pipeline = {"name": "n", "stages": [{"name": "a", "jobs": [{"name": "f"}]}]}
    browser.post(AT, name="n", settings={"pipeline": pipeline, "cron": "0 9 * * *"})
    browser.post(AT, name="j", settings={"job": "push", "cron": "0 9 * * *"})
    body = {"first": "2025-12-20", "last": "2025-12-21", "failed": True, "missing": True}
    for name in "nj":
        lost, repeated = (keyed(browser, f"{AT}/{name}/backfill", "k", **body) for _ in range(2))
        assert (repeated, repeated["total"]) == (lost, 2)


def test_only_a_schedule_that_gets_default_options_is_warned_of_them(browser):
    (created,) = create(browser, "n", args={"text": "a"}, queue="push")["warnings"]
    assert "gets default options and is not checked" in created
    (edited,) = browser.post(f"{AT}/n/edit", settings={"args": {"text": "b"}})["warnings"]
    assert "so it is not checked" in edited


def test_the_list_has_search_pages_and_the_last_run(browser):
    for name in ("a-Offer", "b-offer", "c-news", "d-offer"):
        create(browser, name, paused=name == "d-offer")
    first = browser.get(f"{AT}?limit=3")
    assert (names(first), first["count"]) == (["a-Offer", "b-offer", "c-news"], 4)
    rest = browser.get(f"{AT}?limit=3&after={first['after']}")
    assert (names(rest), rest["after"]) == (["d-offer"], "")
    found = browser.get(f"{AT}?search=OFFER+push&limit=1&after=a-Offer")
    assert (names(found), found["count"], found["after"]) == (["b-offer"], 3, "b-offer")
    assert names(browser.get(f"{AT}?search=offer&paused=false")) == ["a-Offer", "b-offer"]

    def last_runs():
        rows = browser.get(f"{AT}?limit=2")["schedules"]
        return [each["last_run"] and each["last_run"]["state"] for each in rows]

    browser.post(f"{AT}/b-offer/run")
    job = browser.post(f"{AT}/b-offer/run")["id"]
    assert last_runs() == [None, "waiting"]
    browser.post(f"/api/v1/jobs/{job}/cancel")
    assert last_runs() == [None, "cancelled"]


def test_an_edit_changes_only_what_it_names(browser):
    made = create(browser, "a", args={"title": "你好", "api_key": "secret", "old": 1})
    assert "already" in browser.post(AT, 409, name="a", settings=YEARLY)["error"]
    browser.post(f"{AT}/b/edit", 404, settings=YEARLY)
    edit = {"settings": {"args": {"title": "再见"}, "jitter": "5s"}, "unset": ["old"]}
    changes = browser.post(f"{AT}/a/preview", **edit)["changes"]
    assert {each["setting"] for each in changes} == {"args.title", "args.old", "jitter_ms"}
    browser.post(f"{AT}/a/edit", revision=made["revision"], **edit)
    browser.post(f"{AT}/a/edit", 409, revision=made["revision"], settings={"priority": 1})
    assert "secret" not in str(browser.get(f"{AT}/a"))
    stored = browser.call(partial(browser.sessions.anonymous.schedules.find, "a")).schedule
    assert (stored.job.args, stored.jitter_ms) == ({"title": "再见", "api_key": "secret"}, 5000)


@pytest.mark.parametrize(
    ("action", "body"),
    [("edit", {"settings": {"priority": 1}}), ("pause", {}), ("remove", {}), ("undo", {})],
)
def test_a_repeated_edit_does_not_overwrite_a_later_one(browser, action, body):
    created = keyed(browser, AT, "new", name="a", settings=YEARLY)
    assert keyed(browser, AT, "new", name="a", settings=YEARLY)["revision"] == created["revision"]
    browser.post(f"{AT}/a/edit", settings={"priority": 2})
    first = keyed(browser, f"{AT}/a/{action}", "k", **body)
    later = browser.post(f"{AT}/a/undo", to=2)
    assert keyed(browser, f"{AT}/a/{action}", "k", **body) == first
    assert browser.get(f"{AT}/a")["revision"] == later["revision"]
    keyed(browser, f"{AT}/a/{action}", "k", 422, **body, why="another")


def test_a_bulk_action_names_each_failure_and_is_repeatable(browser):
    create(browser, "a")
    many = partial(keyed, browser, "/api/v1/bulk/schedules", "k", names=["a", "b", "a", "no name"])
    first = many(action="run")
    assert first["done"] == ["a"]
    assert [(each["name"], each["code"]) for each in first["failed"]] == [
        ("b", "unknown_schedule"),
        ("no name", "misuse"),
    ]
    create(browser, "b")
    assert (many(action="run")["done"], waiting(browser)) == (["a", "b"], 2)
    many(action="pause")
    assert names(browser.get(f"{AT}?paused=true")) == ["a", "b"]


def test_only_a_page_with_its_token_acts_as_a_person(browser):
    create(browser, "a")
    browser.http.post(f"{AT}/a/run")
    browser.post(f"{AT}/a/run")
    records = browser.get("/api/v1/activity")["records"]
    assert [(each["action"], each["source"]) for each in records] == [
        ("run", "console"),
        ("set", "console"),
    ]
    stale = {"x-coord-token": "stale"}
    assert browser.http.post(f"{AT}/s/pause", json={}, headers=stale).status_code == 403
    assert browser.http.get(AT, headers=stale).status_code == 200  # it reads as nobody


def test_a_pause_reports_unfinished_runs_and_stop_runs_cancels_them(browser):
    create(browser, "a", args={"text": "For 1 euro"})
    job = browser.post(f"{AT}/a/run")["id"]
    preview = browser.post("/api/v1/bulk/schedules/preview", action="pause", names=["a", "b"])
    (row,) = preview["schedules"]
    assert (row["before"]["text"], row["after"]["next"]) == ("For 1 euro", [])
    assert ([run["id"] for run in preview["unended"]], preview["left_count"]) == ([job], 1)
    paused = browser.post(f"{AT}/a/pause")
    assert (paused["unended"], job in paused["warnings"][0]) == ([job], True)
    removed = browser.post(f"{AT}/a/remove", stop_runs=True)
    assert (removed["unended"], removed["warnings"], waiting(browser)) == ([], [], 0)
    assert browser.post(f"{AT}/a/stop-runs") == {
        "cancelled": 0,
        "ending": 0,
        "done": 0,
        "stopped": 0,
    }


def test_one_request_stops_a_run_and_sends_it_with_the_new_text(browser):
    create(browser, "a", cron="0 9 * * *", args={"text": "For 1 euro"})
    old_id = browser.post(f"{AT}/a/run", due="2025-12-20")["id"]
    revision = browser.post(f"{AT}/a/edit", settings={"args": {"text": "For 2 euros"}})["revision"]
    for outdated in ({"run": "default:0", "revision": revision}, {"run": old_id, "revision": 1}):
        reply = browser.http.post(f"{AT}/a/resend", json=outdated)
        assert "nothing was stopped" in reply.json()["error"]
    new_id = browser.post(f"{AT}/a/resend", run=old_id, revision=revision)["id"]
    assert [run["id"] for run in browser.get(f"{AT}/a")["unended_runs"]] == [new_id]
    assert "For 2 euros" in browser.http.get(f"/api/v1/jobs/{new_id}/details").text
    assert waiting(browser) == 1


def test_an_additional_run_is_resent_too(browser):
    create(browser, "a")
    reply = browser.post(f"{AT}/a/resend", run=browser.post(f"{AT}/a/run")["id"])
    assert [run["id"] for run in browser.get(f"{AT}/a")["unended_runs"]] == [reply["id"]]
    assert waiting(browser) == 1


def test_a_bulk_removal_is_listed_and_undone_from_the_activity_log(browser):
    many = [f"cart-{number}" for number in range(25)]
    for name in many:
        create(browser, name)
    action = browser.post("/api/v1/bulk/schedules", action="remove", names=many)["action"]
    assert sorted(names(browser.get("/api/v1/removed-schedules"))) == sorted(many)
    (record,) = browser.get("/api/v1/activity?text=remove")["records"]
    assert browser.post(f"{record['undo']['path']}/preview")["count"] == record["count"] == 25
    assert browser.post(record["undo"]["path"])["done"] == many
    assert browser.get("/api/v1/activity?text=remove")["records"][0]["undo"] is None
    undo, removal = browser.get("/api/v1/schedule-actions")["actions"]
    assert (undo["undoes"], removal["undone_by"]) == (action, undo["id"])


def test_no_offer_of_the_activity_ends_an_earlier_pause(browser):
    create(browser, "a", args={"text": "right"})
    browser.post(f"{AT}/a/edit", settings={"args": {"text": "wrong"}})
    browser.post(f"{AT}/a/pause", until="2100-01-01")
    assert browser.get("/api/v1/activity")["records"][0]["undo"]["label"] == "Resume"
    browser.post(f"{AT}/a/pause")
    assert browser.get("/api/v1/activity")["records"][0]["undo"] is None
    (row,) = browser.post(f"{AT}/a/undo/preview")["schedules"]
    assert row["changes"] == [{"setting": "args.text", "before": "wrong", "after": "right"}]
    assert (row["after"]["paused"], browser.get(f"{AT}/a")["undo_to"]) == (True, 1)


@pytest.mark.parametrize("query", ["", "?next_period=true", "?next_period=false"])
def test_the_preview_of_an_undo_accepts_each_choice(browser, query):
    create(browser, "n")
    browser.post(f"{AT}/n/edit", settings={"cron": far_cron(10)})
    assert not browser.post(f"{AT}/n/undo/preview{query}")["repeats"]
