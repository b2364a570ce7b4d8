"""Pages show titles and plain words, and not derived names, flags or Python arguments."""

import base64

import pytest

from coord.workers.console.page_wording import for_page, reword
from tests.waiting import until

CHANGES = "/api/v1/schedule-changes"


def load(browser, text):
    file = base64.b64encode(text.encode()).decode()
    body = {"job": "push", "name_from": ["at"], "source": "plan"}
    browser.post(f"{CHANGES}/import", file=file, **body)
    return browser.get("/api/v1/schedule-names")["names"]


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (
            "the run has succeeded. To repeat all its jobs, pass --again (again=True)",
            "the run has succeeded. To repeat all its jobs, choose to start from the beginning",
        ),
        (
            "it is overdue. To skip it, run `coord schedule skip a --due X`. To skip a later run, "
            "name it with --due (due=)",
            "it is overdue. To skip it, run `coord schedule skip a --due X`",
        ),
        (
            "stage b may have deleted a. Name the stages with --removed a (removed=['a']), or "
            "none. To declare this, set `removes`",
            "stage b may have deleted a. To declare this, set `removes`",
        ),
        ("column text: 'Buy; --again (x=True)' is not allowed", None),
        ("unknown host; start the console with --name a", None),
        ("schedule tea-2 is paused, unlike schedule tea", "schedule tea-2 is paused, unlike “Tea”"),
    ],
)
def test_a_message_is_reworded(message, shown):
    assert reword(message, {"tea": "Tea"}) == (shown or message)


def test_the_data_of_users_is_not_reworded():
    answer = {"details": {"arguments": {"reason": "a; --again"}}, "text": "a; --again"}
    assert for_page(answer, {}) == answer


@pytest.mark.integration
def test_activity_and_refusals_name_a_push_by_its_title_or_message(browser):
    names = load(browser, "title,at,text\nFrühstück,2098-03-01T09:00,Tea\n,2098-03-02T09:00,Soup")
    path = f"/api/v1/schedules/{names[0]}"
    browser.post(f"{path}/run")
    refusal = browser.post(f"{path}/run?preview=true")["refusal"]
    assert refusal.startswith("“Frühstück”: its previous job")
    assert refusal.endswith("has not ended; wait for it")
    browser.post(f"/api/v1/schedules/{names[1]}/remove")
    for text, actions in (("FRÜHSTÜCK", ["run", "import"]), ("soup", ["remove", "import"])):
        records = browser.get(f"/api/v1/activity?text={text}")["records"]
        assert [record["action"] for record in records] == actions
    assert [record["title"] for record in records] == ["Soup", "Frühstück"]
    actions = browser.get("/api/v1/schedule-actions")
    assert actions["titles"] == dict(zip(names, ("Frühstück", "Soup"), strict=True))
    browser.headers = {}
    assert "--overlap" in browser.post(f"{path}/run?preview=true")["refusal"]


@pytest.mark.integration
def test_an_overdue_push_needs_attention(browser, monkeypatch):
    monkeypatch.setattr("coord.workers.console.needs.STEWARD_DELAY_MS", 0)
    settings = {"job": "push", "every": "1s", "title": "Lunch"}
    browser.post("/api/v1/schedules", name="a", settings=settings)

    def find_needs():
        needs = browser.get("/api/v1/overview")["needs"]
        return [need for need in needs if need["kind"] == "schedule"]  # the host may be busy too

    (need,) = until(find_needs)
    assert (need["title"], need["severity"]) == ("Lunch", "warning")
    assert need["texts"] == ["is overdue, because no worker is running"]
    assert browser.get("/api/v1/overview")["titles"] == {"a": "Lunch"}
