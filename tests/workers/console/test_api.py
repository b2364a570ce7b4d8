"""The JSON API of the console, on a real node."""

from functools import partial
from typing import Any
from unittest.mock import ANY

import pytest

from coord.celery.keys import Keys, space_prefix
from coord.client import ops
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobOutcome
from coord.workers.jobs.lifecycle.durable import Mark, marked
from coord.workers.jobs.lifecycle.transitions import end_held
from coord.workers.jobs.states import State
from coord.workers.outbox.receipts import enqueue_rows
from coord.workers.outbox.rows import Row
from coord.workers.worker.membership.tag_index_start import mark_tags_indexed
from simulation.jobs.harness.hand_worker import HandWorker
from tests.workers.console.conftest import Browser
from tests.workers.console.served import bury

pytestmark = pytest.mark.integration
SCRIPT = "<script>alert(1)</script>"


def enqueue(browser: Browser, *jobs: Job, queue: str = "mail") -> list[str]:
    async def work() -> list[str]:
        return list(map(str, await browser.jobs.enqueue_many(NewJob(queue, job) for job in jobs)))

    found: list[str] = browser.call(work)
    return found


def test_an_empty_cluster_has_an_overview(browser: Browser) -> None:
    found = browser.get("/api/v1/overview")
    assert found["queues"] == []
    assert [member["name"] for member in found["members"]] == ["n1"]


def test_a_job_from_before_the_limit_on_depth_is_listed_and_shown(browser: Browser) -> None:
    payload: object = 1
    for _ in range(700):
        payload = {"a": payload}
    (job_id,) = enqueue(browser, Job("send", {"payload": payload}))
    assert [job["id"] for job in browser.get("/api/v1/jobs")["jobs"]] == [job_id]
    assert "…" in str(browser.get(f"/api/v1/jobs/{job_id}/details"))


def test_jobs_are_searched_page_by_page(browser: Browser) -> None:
    ids = enqueue(browser, *(Job("send", {"to": f"ann{n}"}, tags=("vip",)) for n in range(5)))
    enqueue(browser, Job("other"), queue="other")
    first = browser.get("/api/v1/jobs?queue=mail&limit=3")
    second = browser.get(f"/api/v1/jobs?queue=mail&limit=3&after={first['after']}")
    assert [job["id"] for job in first["jobs"] + second["jobs"]] == ids
    assert second["after"] == ""
    assert [job["id"] for job in browser.get("/api/v1/jobs?text=ANN3")["jobs"]] == [ids[3]]
    assert browser.get("/api/v1/bulk/jobs/count?tag=vip&state=ready") == {
        "count": 5,
        "after": "",
        "revision": ANY,
    }
    assert browser.get("/api/v1/bulk/jobs/count")["count"] == 6


def test_the_id_of_a_row_finds_its_job_and_a_malformed_one_none(browser: Browser) -> None:
    row = Row("a" * 32, 0, NewJob("mail", Job("send")))
    job_id = browser.call(lambda: enqueue_rows(browser.jobs, [row]))[row.id]
    assert browser.get(f"/api/v1/jobs/{row.id}/details")["id"] == job_id
    assert [
        job["id"] for job in browser.get(f"/api/v1/jobs?order=newest&text={row.id}")["jobs"]
    ] == [job_id]
    for unknown in ("abc", "b" * 32):
        browser.get(f"/api/v1/jobs/{unknown}", 404)


def test_a_job_says_why_it_waits(browser: Browser) -> None:
    (job_id,) = enqueue(browser, Job("send", {"to": SCRIPT, "password": "1234"}))
    browser.post("/api/v1/queues/mail/pause", reason="the provider is down")
    found = browser.get(f"/api/v1/jobs/{job_id}/details")
    assert found["job"]["args"] == {"to": SCRIPT, "password": "(hidden)"}
    assert "the provider is down" in found["waits_for"][0]["words"]
    assert browser.post("/api/v1/queues/mail/resume")["shut"] == {}


def test_a_job_behind_another_with_its_order_key_names_that_job(browser: Browser) -> None:
    job = Job("send", limits=("@order.account",))
    first_id, second_id = enqueue(browser, job, job)
    reason = browser.get(f"/api/v1/jobs/{second_id}/details")["waits_for"][0]
    assert (reason["what"], reason["name"]) == ("order", first_id)


def test_the_demand_counts_running_jobs_and_those_that_could_start(browser: Browser) -> None:
    enqueue(browser, Job("a"), Job("b"), Job("c"), Job("later", due_unix_ms=1 << 42))
    enqueue(browser, Job("d"), queue="other")
    jobs = browser.jobs

    async def take_one() -> None:
        lease = await jobs.client.grant(ttl=60)
        await HandWorker(jobs.client, lease.lease, jobs.places).take("mail", 1)

    browser.call(take_one)
    assert browser.get("/api/v1/demand") == {"jobs": 4, "ready": 3, "running": 1}
    assert browser.get("/api/v1/demand?queue=mail&queue=mail&queue=unused")["jobs"] == 3
    assert browser.get("/api/v1/demand?queue=ma*&queue=mail&queue=x.*")["jobs"] == 3
    browser.post("/api/v1/queues/mail/pause")
    assert browser.get("/api/v1/demand?queue=mail") == {"jobs": 1, "ready": 0, "running": 1}


def test_parked_jobs_are_a_demand_for_one_worker(browser: Browser) -> None:
    limit = browser.jobs.places.queue("mail").limit

    async def park() -> None:
        await browser.jobs.client.put(limit, "queue.mail")

    browser.call(park)
    enqueue(browser, Job("a"), Job("b"))
    assert browser.get("/api/v1/demand?queue=mail")["jobs"] == 1


def test_jobs_that_match_are_cancelled_and_deleted(browser: Browser) -> None:
    enqueue(browser, *(Job("send") for _ in range(3)), Job("keep"))
    done = browser.post("/api/v1/bulk/jobs/cancel", match={"queue": ["mail"], "name": "send"})
    assert done == {"done": 3, "refused": [], "warnings": [], "after": ""}
    gone = browser.post("/api/v1/bulk/jobs/delete", match={"state": ["cancelled"]})
    assert gone["done"] == 3
    assert [job["name"] for job in browser.get("/api/v1/jobs")["jobs"]] == ["keep"]


def test_all_jobs_with_a_tag_are_cancelled_page_by_page(browser: Browser) -> None:
    browser.call(lambda: mark_tags_indexed(browser.jobs.client, browser.jobs.places))
    enqueue(browser, *[Job("send", tags=("acme",))] * 300, *[Job("send", tags=("acme2",))] * 1_500)
    first = browser.post("/api/v1/bulk/jobs/cancel", match={"tag": "acme"})
    second = browser.post("/api/v1/bulk/jobs/cancel", match={"tag": "acme"}, after=first["after"])
    assert (first["done"], second["done"], second["after"]) == (256, 44, "")
    assert browser.get("/api/v1/bulk/jobs/count?state=ready")["count"] == 1_500


def test_tagged_parents_are_cancelled_once_and_before_their_children(browser: Browser) -> None:
    parent = marked(Job("sync", tags=("acme",), due_unix_ms=1 << 42), Mark(1, 0, 1))
    enqueue(browser, parent, queue="sync")
    enqueue(browser, *[Job("send", tags=("acme",))] * 300)
    cancel = partial(browser.post, "/api/v1/bulk/jobs/cancel", match={"tag": "acme"})
    pages = [cancel()]
    assert browser.get("/api/v1/bulk/jobs/count?queue=mail&state=ready")["count"] == 300
    pages.append(cancel(after=pages[-1]["after"]))
    pages.append(cancel(after=pages[-1]["after"]))
    assert ([page["done"] for page in pages], pages[-1]["after"]) == ([1, 256, 44], "")


@pytest.mark.parametrize("is_approved", [False, True])
def test_a_tag_is_cancelled_although_its_jobs_have_progressed(
    browser: Browser, is_approved: bool
) -> None:
    jobs = browser.jobs
    send = Job("send", tags=("acme",))
    parent = marked(Job("sync", tags=("acme",), due_unix_ms=1 << 42), Mark(1, 0, 1))
    (parent_id,) = enqueue(browser, parent, queue="sync")
    wait = encode_record(Record(Kind.SIGNAL, Status.WAITING, 1, awaited_type="bool"))
    wait_key = jobs.places.flows + f"{parent_id}/record/0/@wait.approved#1".encode()
    browser.call(lambda: jobs.client.put(wait_key, wait))
    enqueue(browser, send)
    plan = browser.post("/api/v1/bulk/jobs/cancel?preview=true", match={"tag": "acme"})

    async def start_one() -> None:
        lease = await jobs.client.grant(ttl=60)
        await HandWorker(jobs.client, lease.lease, jobs.places).take("mail", 1)

    browser.call(start_one)
    enqueue(browser, send)
    name = "approved" if is_approved else "other"
    browser.post(f"/api/v1/jobs/{parent_id}/signals", name=name, value=True)
    browser.post(f"/api/v1/jobs/{parent_id}/wake")
    path = f"/api/v1/bulk/jobs/cancel?expect={plan['token']}"
    page = browser.post(path, match={"tag": "acme"})
    done = page["done"]
    if page["after"]:
        page = browser.post(path, match={"tag": "acme"}, after=page["after"])
        done += page["done"]
    assert (done, page.get("spared", 0)) == ((2, 1) if is_approved else (3, 0))
    assert browser.get("/api/v1/bulk/jobs/count?queue=mail&state=ready")["count"] == 0


def test_errors_say_what_is_wrong(browser: Browser) -> None:
    (job_id,) = enqueue(browser, Job("send"))
    refused = browser.post("/api/v1/bulk/jobs/retry", ids=[job_id])["refused"]
    assert refused[0]["id"] == job_id
    assert refused[0]["error"]
    assert browser.get("/api/v1/jobs/mail:5000000000000012a0000", 404)["outcome"] == "not done"
    assert "state" in browser.get("/api/v1/jobs?state=asleep", 422)["error"]
    assert "colour" in browser.get("/api/v1/jobs?colour=red", 400)["error"]
    assert "reasn" in browser.post("/api/v1/queues/mail/pause", 400, reasn="typo")["error"]
    assert browser.get("/api/v1/nothing", 404)["error"]
    assert "no-id" in browser.get("/api/v1/jobs/no-id/log", 404)["error"]
    assert "limit" in browser.get(f"/api/v1/jobs?limit={'9' * 5000}", 400)["error"]


def test_a_path_without_a_version_is_unknown(browser: Browser) -> None:
    assert "/api/v1/openapi.json" in browser.get("/api/jobs", 404)["error"]
    assert "/api/v1/openapi.json" in browser.post("/api/queues/mail/pause", 404)["error"]


def test_a_schedule_is_tried_set_changed_run_and_undone(browser: Browser) -> None:
    rule = {"type": "cron", "line": "0 3 * * *", "zone": "Europe/Berlin"}
    tried = browser.post("/api/v1/rules/preview", rule=rule)
    assert len(tried["next"]) == 10
    assert "T03:00:00+0" in tried["next"][0]["there"]
    assert (
        "cron line"
        in browser.post("/api/v1/rules/preview", 422, rule={**rule, "line": "61 *"})["error"]
    )
    settings = {"cron": "0 3 * * *", "zone": "Europe/Berlin"}
    month = browser.post("/api/v1/rules/preview?month=2098-02", settings=settings)
    assert (month["rule"], len(month["days"])) == (tried["rule"], 28)
    for both in ({}, {"rule": rule, "settings": settings}):
        assert "either" in browser.post("/api/v1/rules/preview", 422, **both)["error"]
    arguments = {"token": "abc", "city": "Bonn"}
    made = browser.post(
        "/api/v1/schedules",
        name="report",
        settings={"job": "report", "rule": rule, "args": arguments},
    )
    shown = browser.get("/api/v1/schedules/report")
    assert shown["job"]["args"] == {"token": "(hidden)", "city": "Bonn"}
    edited: dict[str, Any] = {**shown["job"]["args"], "city": "Ulm"}
    path, revision = "/api/v1/schedules/report/edit", made["revision"]
    browser.post(path, settings={"args": edited}, revision=revision, why="moved")
    refused = browser.post(path, 409, settings={"queue": "x"}, revision=revision)
    assert "meanwhile" in refused["error"]

    async def kept() -> Any:
        return (
            await browser.jobs.job_space.client.get(f"{browser.space}schedule/", prefix=True)
        ).kvs

    assert b'"abc"' in b"".join(kv.value for kv in browser.call(kept))
    assert browser.post("/api/v1/schedules/report/run")["id"].startswith("default:")
    browser.post("/api/v1/schedules/report/undo")
    after = browser.get("/api/v1/schedules/report")
    assert after["job"]["args"]["city"] == "Bonn"
    assert [edit["what"] for edit in after["history"]] == ["set", "set", "undo"]
    assert after["history"][1]["why"] == "moved"


def test_the_calendar_counts_scheduled_times_by_hour(browser: Browser) -> None:
    each_minute = {"type": "every", "interval_ms": 60_000}
    browser.post("/api/v1/schedules", name="often", settings={"job": "f", "rule": each_minute})
    browser.post(
        "/api/v1/schedules",
        name="hourly",
        settings={"job": "f", "rule": {"type": "cron", "line": "30 * * * *"}},
    )
    browser.post("/api/v1/schedules/hourly/pause")
    (often,) = browser.get("/api/v1/calendar")["schedules"]
    assert often["counts"][1:] == [10] * 23
    browser.post("/api/v1/schedules/hourly/resume")
    hourly, _ = browser.get("/api/v1/calendar")["schedules"]
    assert hourly["counts"][1:] == [1] * 23


def test_a_gate_says_what_it_waits_for_and_is_approved(browser: Browser) -> None:
    from coord.workers.gates.conditions import AllOf, QueueSize, Signal
    from coord.workers.gates.gate import Gate
    from coord.workers.gates.store import GateStore

    async def work() -> None:
        condition = AllOf((Signal("tested"), QueueSize("mail", 3)))
        gates = GateStore(browser.jobs.client, browser.jobs.places)
        await gates.set(Gate("release", condition, "mail"))

    browser.call(work)
    (gate,) = browser.get("/api/v1/gates")
    assert gate["signals"] == ["tested"]
    assert [part["target"] for part in gate["verdict"]["parts"]] == [1, 3]
    (need,) = [need for need in browser.get("/api/v1/overview")["needs"] if need["kind"] == "gate"]
    assert need["offers"][0]["label"] == "Approve tested"
    done = browser.post(need["offers"][0]["path"], **need["offers"][0]["body"])
    assert done["signals"] == []
    assert browser.post("/api/v1/gates/release/open")["state"]["is_open"]


def test_a_pipeline_shows_its_stages_and_takes_an_approval(browser: Browser) -> None:
    from coord.workers.gates.conditions import Signal
    from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
    from coord.workers.pipelines.store import PipelineStore

    async def work() -> str:
        stages = (
            Stage("test", (JobTemplate("test"),), gate=Signal("go")),
            Stage("ship", (JobTemplate("ship"),), after=("test",)),
        )
        store = PipelineStore(browser.jobs.client, browser.jobs.places)
        return await store.start(Pipeline("release", stages))

    made = browser.call(work)
    (listed,) = browser.get("/api/v1/pipelines")["pipelines"]
    assert listed["id"] == made
    browser.post(f"/api/v1/pipelines/{made}/signals", name="go")
    shown = browser.get(f"/api/v1/pipelines/{made}/details")
    assert [stage["needs"] for stage in shown["stages"]] == [[], ["test"]]
    assert shown["stages"][0]["signals"] == []


def test_limits_workers_and_members_are_listed(browser: Browser) -> None:
    browser.post("/api/v1/limits/queue.mail/set", concurrency=3)
    assert browser.get("/api/v1/limits")[0]["text"] == "3 at once"
    assert browser.post("/api/v1/limits/queue.mail/remove")["removed"]
    named = browser.post("/api/v1/limits/t.m%C3%BC%20%3F%5Cx2f/set", concurrency=1)["name"]
    assert named == r"t.mü ?\x2f"
    assert browser.post("/api/v1/limits/t.m%C3%BC%20%3F%5Cx2f/remove")["removed"]
    assert browser.get("/api/v1/workers") == []
    assert browser.get("/api/v1/members")["leader"].startswith("n1 leads")
    assert "no live worker" in browser.post("/api/v1/workers/bob/drain", 409)["error"]


def test_limits_are_read_in_pages_or_by_name(browser: Browser) -> None:
    for name in ("a", "a.b", "queue.mail"):
        browser.post(f"/api/v1/limits/{name}/set", concurrency=3)

    def list_names(query: str) -> list[str]:
        return [limit["name"] for limit in browser.get(f"/api/v1/limits?{query}")]

    first_page = list_names("limit=2")
    assert len(first_page) == 2
    assert first_page + list_names(f"limit=2&after={first_page[-1]}") == list_names("")
    assert list_names("search=MAIL") == list_names("name=queue.mail") == ["queue.mail"]
    assert list_names("name=queue.other") == []


def test_a_gate_is_checked_before_it_is_set(browser: Browser) -> None:
    condition = {"type": "queue", "queue": "mail", "at_least": 100}
    made = browser.post("/api/v1/gates/batch/set", condition=condition, queue="mail")
    assert made["verdict"]["target"] == 100
    assert (
        "is always true"
        in browser.post("/api/v1/gates/batch/set", 422, condition={**condition, "at_least": 0})[
            "error"
        ]
    )


def test_the_overview_has_waiting_and_running_times(browser: Browser) -> None:
    async def work() -> None:
        jobs = browser.jobs
        now_unix_ms = jobs.job_space.timer.now_unix_ms()
        late = Job("send", created_unix_ms=now_unix_ms - 60_000)
        await jobs.enqueue_many(NewJob(queue, late) for queue in ("mail", "other"))
        async with jobs.client.session() as session:
            worker = HandWorker(jobs.client, session.lease, jobs.places)
            (held,) = await worker.take("mail")
            outcome = JobOutcome(
                State.DONE,
                "send",
                held.kv.create_revision,
                started_unix_ms=now_unix_ms - 500,
                ended_unix_ms=now_unix_ms,
            )
            move = end_held(jobs.places, held.id, held.job, "w", outcome)
            assert (await jobs.client.txn(move.compare, move.ops)).succeeded

    browser.call(work)
    (sample,) = browser.get("/api/v1/overview")["samples"]
    assert 60_000 <= sample["wait_ms"] < 120_000
    assert sample["run_ms"] == 500


def test_the_queues_of_celery_applications_are_listed(browser: Browser) -> None:
    declared = Keys(space_prefix("console")).declared("mail")
    browser.call(lambda: browser.jobs.client.put(declared, ""))
    try:
        (queue,) = (each for each in browser.get("/api/v1/celery") if each["space"] == "console")
    finally:
        browser.call(lambda: browser.jobs.client.txn(success=[ops.delete(declared)]))
    assert (queue["name"], queue["ready"]) == ("mail", 0)


def test_a_durable_function_is_shown_and_repaired(browser: Browser) -> None:
    (job_id,) = enqueue(browser, marked(Job("order", due_unix_ms=1 << 42), Mark(1, 0, 1)))
    records = {
        "log_in#1": Record(
            Kind.STEP,
            Status.DONE,
            1,
            value=encode_value({"token": "1234"}),
            arguments=encode_value({"password": "x"}),
        ),
        "@wait.packed#1": Record(Kind.SIGNAL, Status.WAITING, 2),
    }
    prefix = browser.jobs.places.flows + f"{job_id}/record/0/".encode()
    puts = [ops.put(prefix + name.encode(), encode_record(each)) for name, each in records.items()]
    browser.call(lambda: browser.jobs.client.txn(success=puts))
    path = f"/api/v1/jobs/{job_id}"
    step, wait = browser.get(f"{path}/details")["journal"]["rows"]
    assert (step["value"], wait["signal"]) == ({"token": "(hidden)"}, "packed")
    assert step["arguments"] == {"password": "(hidden)"}
    browser.post(f"{path}/signals", name="packed", value=True)
    assert browser.post(f"{path}/wake") == {"state": "ready"}
    assert browser.post(f"{path}/answer", step="packed", value=False) == {"step": "@wait.packed#1"}
    assert browser.post(f"{path}/redo", step="log_in") == {"forgotten": 2}
    journal = browser.get(f"{path}/details")["journal"]
    assert [row["name"].split()[0] for row in journal["rows"]] == ["wake", "answer", "redo"]
    assert journal["signals"] == {"packed": 1}


def test_no_page_shows_the_secrets_of_a_url_in_an_error(browser: Browser) -> None:
    job = browser.call(lambda: browser.jobs.enqueue("mail", Job("send")))
    cause = "OSError: postgres://ann:sesame!x@db/shop, then /v1/send?api_key=sesame"
    browser.call(lambda: bury(browser.jobs, cause))
    for path in (
        "jobs",
        f"jobs/{job}/details?full=true",
        f"jobs/{job}/cause",
        "errors",
        "overview",
    ):
        shown = str(browser.get(f"/api/v1/{path}"))
        assert ("(hidden)" in shown, "sesame" in shown) == (True, False), path
    assert browser.http.get(f"/api/v1/jobs/{job}").json()["error"] == cause  # not from a page


@pytest.mark.parametrize("path", ["v1/jobs", "log-in"])
@pytest.mark.parametrize("half", [r"\ud83d", r"\uDE00"])
def test_half_a_surrogate_pair_is_named(browser: Browser, path: str, half: str) -> None:
    body = r'{"name": "\ud83d\ude00 \\ud800 HALF"}'.replace("HALF", half)
    headers = browser.headers | {"content-type": "application/json"}
    reply = browser.http.post(f"/api/{path}", content=body, headers=headers)
    assert reply.status_code == 400
    assert f"{half} at byte 31 is half of a surrogate pair" in reply.json()["error"]
