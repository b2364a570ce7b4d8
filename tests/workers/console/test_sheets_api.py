"""The list of a day, imports and edits of many over HTTP."""

import base64
from datetime import UTC, datetime, timedelta

import pytest

from tests.waiting import until

pytestmark = pytest.mark.integration
CHANGES = "/api/v1/schedule-changes"
FILE = "name;job;date;time;args.text\na;push;01.03.2098;9:00;Größe\nb;push;01.03.2098;9:30;Tee\n"


def test_a_file_is_previewed_imported_listed_edited_and_exported(browser):
    body = {"file": base64.b64encode(FILE.encode("cp1252")).decode(), "zone": "Europe/Berlin"}
    assert "choose its encoding" in browser.post(f"{CHANGES}/import", 422, **body)["error"]
    body["encoding"] = "windows-1252"
    preview = browser.post(f"{CHANGES}/import/preview", **body)
    assert [(it["row"], it["is_new"]) for it in preview["changes"]] == [(2, True), (3, True)]
    done = browser.post(f"{CHANGES}/import", **body, fingerprint=preview["fingerprint"])
    assert (done["created"], bool(done["action"])) == (2, True)
    again = browser.post(f"{CHANGES}/import", **body, fingerprint=preview["fingerprint"])
    assert (again["unchanged"], again["action"]) == (2, "")

    day = browser.get("/api/v1/due-times?day=2098-03-01&outcome=planned&outcome=done&limit=1")
    assert (day["count"], day["due_times"][0]["text"]) == (2, "Größe")
    assert browser.get("/api/v1/schedule-names?search=tee") == {"names": ["b"]}
    assert browser.get("/api/v1/schedules?sort=next")["schedules"][0]["text"] == "Größe"

    edit = {"names": ["a", "b"], "cells": {"time": "10:00"}}
    seen = browser.post(f"{CHANGES}/edit/preview", **edit)["fingerprint"]
    browser.post("/api/v1/schedules/b/edit", settings={"title": "by a colleague"})
    assert (
        "since the preview"
        in browser.post(f"{CHANGES}/edit", 409, **edit, fingerprint=seen)["error"]
    )
    assert browser.post(f"{CHANGES}/edit", **edit)["changed"] == 2
    exported = base64.b64decode(browser.get("/api/v1/schedule-export?search=tee")["file"])
    assert [each.rpartition(",")[0] for each in exported.decode().splitlines()[1:]] == [
        "b,by a colleague,push,2098-03-01,,10:00,Europe/Berlin,,Tee"
    ]


def test_a_bad_row_refuses_all_and_a_run_is_listed_with_its_job(browser):
    file = base64.b64encode(FILE.replace("9:30", "half past").encode()).decode()
    assert "row 3 (b)" in browser.post(f"{CHANGES}/import", 422, file=file)["error"]
    assert browser.get("/api/v1/schedule-names") == {"names": []}
    browser.post(f"{CHANGES}/import", file=base64.b64encode(FILE.encode()).decode())
    job = browser.post("/api/v1/schedules/a/run")["id"]
    days = (browser.get(f"/api/v1/due-times?day={it}") for it in ("today", "yesterday"))
    assert {(it["id"], it["outcome"]) for day in days for it in day["due_times"]} == {
        (job, "waiting")
    }


def test_an_import_is_rejected_if_its_only_change_has_become_a_conflict(browser):
    browser.post(f"{CHANGES}/import", file=base64.b64encode(FILE.encode()).decode())
    file = base64.b64encode(FILE.replace("Tee", "Kaffee").encode()).decode()
    seen = browser.post(f"{CHANGES}/import/preview", file=file)["fingerprint"]
    browser.post("/api/v1/schedules/b/edit", settings={"args": {"text": "Saft"}})
    browser.post(f"{CHANGES}/import", 409, file=file, fingerprint=seen)


def test_a_return_to_an_earlier_value_is_a_conflict_on_the_page_but_not_for_a_program(browser):
    plan, fix = (base64.b64encode(it.encode()).decode() for it in (FILE, "name,text\nb,Saft"))
    for file in (plan, fix):
        browser.post(f"{CHANGES}/import", file=file)
    assert len(browser.post(f"{CHANGES}/import/preview", file=plan)["conflicts"]) == 1
    browser.headers = {}
    assert browser.post(f"{CHANGES}/import/preview", file=plan)["conflicts"] == []


def test_a_preview_lists_an_overdue_single_push(browser):
    def preview(rows):
        file = base64.b64encode(f"name,job,at,args.text,paused\n{rows}".encode()).decode()
        return browser.post(f"{CHANGES}/import/preview", file=file)

    due = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=3)
    file = f"name,job,at,args.text\na,push,{due.isoformat()},Tea"
    assert browser.post(f"{CHANGES}/import", file=base64.b64encode(file.encode()).decode())[
        "created"
    ]
    until(lambda: datetime.now(UTC) > due)
    (change,) = preview(f"a,push,{due.isoformat()},Coffee,")["changes"]
    assert change["next_unix_ms"] == due.timestamp() * 1000
    assert "overdue" in change["warnings"][-1]
    assert preview(f"a,push,{due.isoformat()},Tea,yes")["stopping"] == ["a"]
    assert [row["name"] for row in preview("")["absent"]] == ["a"]
