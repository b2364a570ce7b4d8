"""The page of a setting lists its edits and undoes them."""

import coord
from coord.recipes.blocking import Config
from tests.workers.console.served import IN_BROWSER

pytestmark = IN_BROWSER


def test_an_edit_is_undone(endpoints, served, page):
    with coord.connect(endpoints) as client:
        for value in ("15", "20%"):
            Config(client, "config/undone/").set("discount", value)
        page.open(f"{served.address}/keys?key=config/undone/discount")
        page.confirm("button", "Undo")
        page.wait_for("h3", "Version 3")
        assert client.get("config/undone/discount").kvs[0].value == b"15"
    page.open(f"{served.address}/activity?text=discount")
    page.wait_for("td", "Undid a change of setting config/undone/discount")


def test_secrets_stay_hidden_and_ordinary_keys_cannot_be_changed(endpoints, browser):
    with coord.connect(endpoints) as client:
        for value in ("hunter1", "hunter2"):
            Config(client, "config/hidden/").set("password", value)
        client.put("ordinary", "1")
    edits = browser.get("/api/v1/settings/history?key=config/hidden/password")
    assert [edit["number"] for edit in edits] == [2, 1]
    assert "hunter" not in repr(edits)
    assert browser.get("/api/v1/settings?search=PASS+hidden") == ["config/hidden/password"]
    browser.post("/api/v1/settings/undo", 409, key="ordinary", number=1)
