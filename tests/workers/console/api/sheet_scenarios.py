"""Scenarios for imports and bulk edits."""

import base64

from tests.workers.console.api.scenario import Case, scenario

SHEET = "name,job,date,time,args.text,paused\na,push,2098-03-01,9:00,{},{}\n"
IMPORT = "/schedule-changes/import"


def file_of(text, paused="no"):
    return {"file": base64.b64encode(SHEET.format(text, paused).encode()).decode()}


def start_run(browser):
    browser.post(f"/api/v1{IMPORT}", **file_of("Tea"))
    return browser.post("/api/v1/schedules/a/run")["id"]


def is_cancelled(browser, job):
    return browser.get(f"/api/v1/jobs/{job}")["state"] == "cancelled"


def edit_title(browser):
    browser.post("/api/v1/schedules/a/edit", settings={"title": "by a colleague"})


@scenario("import_schedules")
def import_a_correction(browser):
    job = start_run(browser)
    yield Case(
        path=IMPORT,
        body=file_of("Coffee") | {"stop_paused_runs": True},
        shows=("Coffee", "a: 1 unfinished run will continue."),
        is_done=lambda: (
            browser.get("/api/v1/schedules/a")["text"] == "Coffee"
            and not is_cancelled(browser, job)
        ),
        meanwhile=lambda: edit_title(browser),
        harmless=lambda: browser.post("/api/v1/schedules/a/run", overlap=True),
    )


@scenario("import_schedules")
def import_a_pause(browser):
    job = start_run(browser)
    yield Case(
        path=IMPORT,
        body=file_of("Tea", "yes") | {"stop_paused_runs": True},
        shows=("a: 1 unfinished run will be stopped.",),
        is_done=lambda: browser.get("/api/v1/schedules/a")["paused"] and is_cancelled(browser, job),
        meanwhile=None,
        only_stops=True,
    )


@scenario("edit_many_schedules")
def edit_many_and_stop_their_runs(browser):
    job = start_run(browser)
    yield Case(
        path="/schedule-changes/edit",
        body={"names": ["a"], "cells": {"args.text": "Coffee"}, "stop_runs": True},
        shows=("Coffee", "a: 1 unfinished run will be stopped."),
        is_done=lambda: (
            browser.get("/api/v1/schedules/a")["text"] == "Coffee" and is_cancelled(browser, job)
        ),
        meanwhile=lambda: edit_title(browser),
    )
