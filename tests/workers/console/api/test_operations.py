"""The API for programs, at two console processes of a cluster with users and encryption."""

import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import uuid4

import httpx
import pytest

from coord.aliases import alias_of
from coord.auth import tokens
from coord.auth.places import token_key
from coord.errors import MaybeDone
from coord.workers import Quota, QuotaStore
from coord.workers.jobs.admission.quota_guard import QuotaGuard
from coord.workers.jobs.calls.options import OPTIONS
from coord.workers.jobs.keys import Places
from tests.dates import far_cron, far_day
from tests.waiting import until
from tests.workers.console.api.service import SPACE, app, console, running
from tests.workers.console.conftest import browse, reaching
from tests.workers.console.test_proxy import LOCATION, nginx

pytestmark = pytest.mark.integration
EXAMPLE = Path(__file__).parents[4] / "examples/typescript"
PLACES = Places(SPACE.encode())


class Api:
    """Sends requests to the first console, which decodes and has a path prefix, or the second."""

    def __init__(self, cluster, first, second, http):
        self.endpoints, self.root, self.tokens = cluster
        self.served, self.http = first, http
        self.urls = [f"{first.address}/coord/api/v1", f"{second.address}/api/v1"]

    def headers(self, user="operator", key=""):
        bearer = {"authorization": f"Bearer {self.tokens.get(user, user)}"}
        return bearer | ({"idempotency-key": key} if key else {})

    def __call__(self, path, body=None, status=200, at=0, **caller):
        method, headers = "GET" if body is None else "POST", self.headers(**caller)
        reply = self.http.request(method, self.urls[at] + path, json=body, headers=headers)
        assert reply.status_code == status, reply.text
        return reply.json()

    def repeated(self, path, body, **caller):
        """Send one request to both consoles several times at once; return the only answer."""
        caller.setdefault("key", uuid4().hex)
        with ThreadPoolExecutor(6) as pool:
            answers = list(pool.map(lambda at: self(path, body, at=at, **caller), [0, 1] * 3))
        first, *others = ({**each, "warnings": []} for each in answers)
        assert others == [first] * 5
        return first

    def events(self, path, url="", **headers):
        url = (url or self.urls[0]) + path
        with self.http.stream("GET", url, headers=self.headers("viewer") | headers) as reply:
            lines = reply.raise_for_status().iter_lines()
            for line in lines:
                if line.startswith("event: "):
                    yield line[7:], json.loads(next(lines)[6:])

    def count(self, queue):
        return sum(self.served.do(lambda jobs: jobs.counts(queue)).values())


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    folder = tmp_path_factory.mktemp
    options = ("--decode", "--base-path", "/coord", "--name", "localhost")
    with (
        running(folder("cluster")) as cluster,
        console(cluster[0], folder("first"), *options) as first,
        console(cluster[0], folder("second")) as second,
        httpx.Client(timeout=60) as http,
    ):
        yield Api(cluster, first, second, http)


@pytest.fixture
def queue():
    return uuid4().hex


@pytest.fixture
def proxy(api, tmp_path):
    if not shutil.which("nginx"):
        pytest.skip("needs nginx")
    with nginx(tmp_path, LOCATION.replace("http://127.0.0.1:7480", api.served.address)) as address:
        yield f"{address}/coord"


def echo(value=None, **options):
    return {"name": "echo", "args": {"value": value}, "options": options}


def test_a_revoked_token_ends_at_every_console_and_in_open_streams(api, queue):
    token = api.root.auth.add_token("leaked", "enqueuer")
    assert tokens.parse(token).secret not in api.root.get(token_key("leaked")).kvs[0].value
    job, _ = (api("/jobs", echo(queue=queue), at=at, user=token)["id"] for at in (0, 1))
    api.root.put(PLACES.progress + job.encode(), b'{"done": 1}')
    events = api.events(f"/jobs/{job}/events", **api.headers(token))
    assert next(events)[0] == "progress"
    api.root.auth.revoke_token("leaked")
    successor = api.root.auth.add_token("leaked", "enqueuer")
    api("/jobs", echo(queue=queue), 401, at=1, user=token)
    assert [name for name, _ in events] == ["failure"]
    api(f"/jobs/{job}", status=401, user=token)
    api(f"/jobs/{job}", user=successor)
    assert api.count(queue) == 2


def test_a_token_does_not_pass_to_a_new_user_of_the_same_name(api):
    auth = api.root.auth
    auth.add_user("ann", None, ["root"])
    token = auth.add_token("of ann", "ann")
    auth.remove_user("ann")
    auth.add_user("ann", None, ["root"])
    api("/jobs", echo(), 401, user=token)
    assert [each.name for each in auth.tokens() if not each.is_valid] == ["of ann"]


def test_a_partition_is_checked_and_recorded(api, queue):
    api("/jobs", echo("yesterday", queue=queue, partition="{value}/web", latest_wins=False), 422)
    api("/jobs", echo("2026-03-02", queue=queue, partition="{value}/web", latest_wins=False))
    (record,) = api.root.get(PLACES.partitions + queue.encode(), prefix=True).kvs
    assert b"/2026-03-02/web/" in record.key


def test_tokens_have_the_rights_of_their_users(api):
    api("/jobs", echo(), 401, user="nonsense")
    assert api("/jobs", echo(), 403, user="viewer")["code"] == "permission_denied"
    api("/jobs", echo(), 403, user="mailer", key="k")
    own = api.repeated("/jobs", echo(queue="mail"), user="mailer", key="k")["id"]
    other = api("/jobs", echo(), key="k")["id"]
    api(f"/jobs/{own}", user="mailer")
    api(f"/jobs/{other}", status=403, user="mailer")


def test_a_temporary_token_expires_and_a_cookie_alone_does_not_count(api, monkeypatch):
    monkeypatch.setattr("coord.workers.console.sessions.TEMPORARY_S", 0)
    with browse(reaching(api.endpoints, SPACE), SPACE, app) as browser:

        def status(token):
            headers = browser.headers | api.headers(token)
            return browser.http.get("/api/v1/queues", headers=headers).status_code

        assert status(api.root.token(ttl=600)) == 200
        short = api.root.token(ttl=0.3)
        until(lambda: status(short) == 401, "it has not expired")
        browser.post("/api/log-in", user="operator", password="operator")
        assert status("of.a.proxy") == 200
        assert browser.http.post("/api/v1/jobs", json=echo()).status_code == 401
        browser.post("/api/v1/jobs", **echo())  # with the token of the pages


def test_all_options_are_described_and_reach_the_job(api, queue):
    described = api("/openapi.json", user="nobody")
    assert described["servers"] == [{"url": "/coord/api/v1"}]
    names = described["components"]["schemas"]["JobOptions"]["properties"]
    assert list(names) == [alias_of(each) or each for each in OPTIONS]
    body = echo(
        queue=queue, priority=8, delay="2h", max_attempts=2, hard_limit=1.5, tags=["a"],
        backoff={"base": "3s"}, unique={"key": queue}, headers={"trace": "1"}, order=None,
    )  # fmt: skip
    made = api("/jobs", body)
    assert made["warnings"] == [f"no known worker serves queue {queue}"]
    found = api.served.do(lambda jobs: jobs.find(made["id"]))
    job = found.job
    assert (found.id.priority, job.due_unix_ms - job.created_unix_ms) == (8, 7_200_000)
    assert (job.attempts_max, job.hard_limit_ms, job.backoff.base_ms) == (2, 1500, 3000)
    assert (job.tags, job.headers) == (("a",), {"trace": "1"})
    assert job.args["value"].startswith("@encoded(aes")
    assert api("/jobs", body, 409)["job_id"] == made["id"]


@pytest.mark.parametrize("policy", [None, "reject", "keep", "replace", "debounce"])
def test_concurrent_repetitions_make_one_job(api, queue, policy):
    body = echo(queue=queue, unique=policy and {"key": queue, "policy": policy})
    api.repeated("/jobs", body, key=queue)
    assert api("/jobs", echo(1, queue=queue), 422, key=queue)["code"] == "idempotency_key_reused"
    assert api.count(queue) == 1


def test_the_key_of_a_receipt_is_the_same_in_every_version(api):
    job = api("/jobs", echo("golden", queue="golden"), key="golden")["id"]
    golden = (Path(__file__).parents[3] / "golden/http-receipt-1.txt").read_text().strip()
    keys = (kv.key.decode() for kv in api.root.get(PLACES.outbox, prefix=True).kvs)
    assert [key.removesuffix(job) for key in keys if key.endswith(job)] == [golden]


def test_repeating_a_deduplicated_request_enqueues_nothing(api, queue):
    body = echo(queue=queue, unique={"key": queue, "policy": "keep"})
    holder = api("/jobs", body)["id"]
    assert api("/jobs", body, key=queue)["id"] == holder
    api(f"/jobs/{holder}/cancel", {})
    assert api("/jobs", body, key=queue)["id"] == holder


def test_a_dropped_call_stays_dropped_after_a_crash_later_in_its_batch(api, queue, monkeypatch):
    dropped = echo(queue=queue, unique={"key": queue, "policy": "keep"})
    holder, body = api("/jobs", dropped)["id"], {"jobs": [dropped, echo(queue=queue)]}
    txn = QuotaGuard.txn

    async def unanswered(*args):
        if (reply := await txn(*args)).succeeded:
            raise MaybeDone("the answer was lost")
        return reply

    monkeypatch.setattr(QuotaGuard, "txn", unanswered)
    with browse(reaching(api.endpoints, SPACE), SPACE, app) as browser:
        reply = browser.http.post("/api/v1/batches", json=body, headers=api.headers(key=queue))
    assert reply.status_code == 504
    api(f"/jobs/{holder}/cancel", {})
    assert api("/batches", body, key=queue)["ids"][0] == holder


def test_a_whole_batch_can_be_dropped(api, queue):
    keys = ({"key": f"{queue}{number}", "policy": "keep"} for number in range(1000))
    body = {"jobs": [echo(queue=queue, unique=each) for each in keys]}
    assert api("/batches", body)["ids"] == api("/batches", body, key=queue)["ids"]


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/jobs", '{"name": "pay", "args": %s}'),
        ("/schedules/pay/preview", '{"settings": {"job": "pay", "cron": "@yearly", "args": %s}}'),
        (
            "/pipelines",
            '{"pipeline": {"name": "p", "stages": [{"name": "s", "jobs": '
            '[{"name": "pay", "args": %s}]}]}}',
        ),
    ],
)
def test_no_number_is_rounded_silently(api, path, body):
    def send(args):
        headers = api.headers() | {"content-type": "application/json"}
        reply = api.http.post(api.urls[0] + path, content=body % args, headers=headers).json()
        if path == "/pipelines" and "id" in reply:
            assert api(f"{path}/{reply['id']}?wait=50")["state"] == "done"
        return reply

    assert "12345678901234567.89 would be" in send('{"amount": 12345678901234567.89}')["error"]
    assert "in quotes" in send('{"parts": {"1": 1.000000000000000001}}')["error"]
    assert "rounded to 0.1;" in send('{"rate": 0.10000000000000001}')["warnings"][0]
    exact = send('{"amount": "1.000000000000000001", "parts": {"1": 19.99, "2": 1.0}}')
    assert "rounded" not in str(exact["warnings"])


def test_the_answer_to_a_signal_tells_whether_it_was_awaited(api):
    job, dead = ("/jobs/" + api("/jobs", {"name": name})["id"] for name in ("talk", "fail"))
    until(lambda: api(job)["state"] == "later", "it does not wait")
    misspelt = api(f"{job}/signals", {"name": "wrod"})
    assert misspelt["awaited"] is False
    assert "waits for 'word'" in misspelt["warnings"][0]
    assert api(f"{job}/signals", {"name": "wrod"}, user="signaller")["awaited"] is None
    assert api(f"{job}/signals", {"name": "word", "value": ""}) == {"awaited": True, "warnings": []}
    api(f"{dead}?wait=50")
    assert "is dead" in api(f"{dead}/signals", {"name": "word"})["warnings"][0]


def test_another_console_completes_a_batch_that_was_cut_off(api, queue, monkeypatch):
    body = {"jobs": [echo(number, queue=queue, tags=[str(number)]) for number in range(1000)]}
    txn = QuotaGuard.txn

    async def unanswered(*args):
        await txn(*args)
        raise MaybeDone("the answer was lost")

    monkeypatch.setattr(QuotaGuard, "txn", unanswered)
    with browse(reaching(api.endpoints, SPACE), SPACE, app) as browser:
        reply = browser.http.post("/api/v1/batches", json=body, headers=api.headers(key=queue))
    assert (reply.status_code, reply.json()["outcome"]) == (504, "maybe done")
    assert 0 < api.count(queue) < 1000
    ids = api("/batches", body, key=queue)["ids"]
    assert len(set(ids)) == api.count(queue) == 1000
    assert api(f"/jobs/{ids[777]}")["tags"] == ["777"]


def test_a_batch_that_stops_at_a_unique_key_says_how_far_it_came(api, queue):
    twins = {"jobs": [echo(queue=queue, unique={"key": queue})] * 2}
    for _ in range(2):
        failure = api("/batches", twins, 409, key=queue)
        assert (failure["outcome"], failure["error"].count("1 of the 2")) == ("partly done", 1)


def test_an_invalid_batch_enqueues_nothing(api, queue):
    good = echo(queue=queue)
    assert "jobs[1]" in api("/batches", {"jobs": [good, echo(priority=10)]}, 422)["error"]
    assert "prio" in api("/batches", {"jobs": [good, echo(prio=1)]}, 400)["error"]
    api("/batches", {"jobs": [good] * 1001}, 400)
    api("/batches", {"jobs": [good, echo("x" * 2_000_000)]}, 413)
    assert api.count(queue) == 0


def test_a_full_quota_refuses_new_jobs_but_no_repetition(api, queue):
    quota = (f"queue.{queue}", Quota(max_jobs=1))
    api.served.do(lambda jobs: QuotaStore(jobs.client, jobs.places).set(*quota))
    user = api.root.auth.add_token(queue, "enqueuer")  # its connection has cached no quotas
    first = api("/jobs", echo(queue=queue), user=user, key=queue)["id"]
    assert api("/jobs", echo(queue=queue), 429, user=user, key="next")["outcome"] == "not done"
    assert api("/jobs", echo(queue=queue), user=user, key=queue)["id"] == first


def test_results_are_unaltered_and_only_decrypted_on_demand(api):
    value = {"next_page_token": "t", "password": "p" * 5000, "id": 1234567890123456789}
    jobs = [echo(value), echo(), echo("beyond JSON"), {"name": "fail"}]
    ids = api("/batches", {"jobs": jobs})["ids"]
    *done, dead = (api(f"/jobs/{each}?wait=50", user="viewer") for each in ids)
    assert [each["result"] for each in done] == [value, None, {"1": "NaN", "2": "/w=="}]
    assert (dead["state"], dead["ended"], "result" in dead) == ("dead", True, False)
    assert "card declined" in dead["error"]
    assert "--decode" in api(f"/jobs/{ids[0]}", status=409, at=1)["error"]


def test_bytes_and_keys_are_sent_as_texts_and_no_key_is_dropped(api):
    def merge(by_name):
        return {"name": "merge", "args": {"by_id": {"1": "/w=="}, "by_name": by_name}}

    jobs = [merge({"2": "AAAA"}), merge({"1": ""})]
    distinct, equal = api("/batches", {"jobs": jobs})["ids"]
    assert api(f"/jobs/{distinct}?wait=50")["result"] == {"1": 1, "2": 3}
    assert "cannot tell apart" in api(f"/jobs/{equal}?wait=50", status=409)["error"]
    assert "by_name" in api("/jobs", merge({"2": "no base64"}), status=422)["error"]


def test_progress_passes_nginx_as_it_happens(api, queue, proxy):
    job = api("/jobs", echo(queue=queue))["id"]
    events = api.events(f"/jobs/{job}/events", f"{proxy}/api/v1")
    for done in (1, 2):
        api.root.put(PLACES.progress + job.encode(), json.dumps({"done": done}))
        assert next(events)[1]["done"] == done
    waiting = api(f"/jobs/{job}?wait=1")
    assert (waiting["ended"], waiting["progress"]["done"]) == (False, 2)
    api(f"/jobs/{job}/cancel", {})
    assert [(name, data["state"]) for name, data in events] == [("end", "cancelled")]


def test_a_signal_arrives_once_and_a_stream_resumes(api):
    job = "/jobs/" + api("/jobs", {"name": "talk"})["id"]
    events = api.events(f"{job}/streams/default", **{"last-event-id": "0"})
    assert [next(events)[1]["value"] for _ in range(2)] == ["b", "c"]
    first, second = ({"name": "word", "value": each} for each in "xy")
    api.repeated(f"{job}/signals", first, user="signaller", key="1")
    api(f"{job}/signals", second, 422, user="signaller", key="1")
    api(f"{job}/signals", second, key="2")
    assert [data["result"] for _, data in events] == [["x", "y"]]
    api(f"{job}/signals", second, key="2")
    api(f"{job}/signals", second, 409)
    assert api(f"/activity?text={job.removeprefix('/jobs/')}")["records"] == []
    assert (api(f"{job}/state/phase"), api(f"{job}/state/other")) == ({"value": "listening"}, {})


@pytest.mark.parametrize("size", [1, 150_000], ids=["small", "in pages"])
def test_a_pipeline_is_started_once_approved_and_read(api, size):
    jobs = [{"name": "echo", "args": {"value": "v" * size}}] * 2
    stage = {"name": "say", "jobs": jobs, "gate": {"type": "signal", "name": "go"}}
    body = {"pipeline": {"name": "p", "stages": [stage]}, "due": "2026-01-02", "params": {"a": 1}}
    path = "/pipelines/" + api.repeated("/pipelines", body, user="enqueuer")["id"]
    assert [f"/pipelines/{each['id']}" for each in api("/pipelines")["pipelines"]] == [path]
    assert "there are: go" in api(f"{path}/signals", {"name": "og"}, 422)["error"]
    api.repeated(f"{path}/signals", {"name": "go"})
    assert api(f"{path}?wait=50")["state"] == "done"
    assert api(f"{path}/results/say")["results"] == ["v" * size] * 2
    api(f"{path}/results/say", status=409, at=1)
    api(f"{path}/results/sya", status=422)
    api.repeated(f"{path}/retry", {"stage": "say", "again": True})
    api(f"{path}/cancel", {})
    assert api(f"{path}?wait=50")["state"] == "cancelled"


def test_a_backfill_is_not_repeated_after_its_end(api):
    path, days = "/schedules/nightly", {"first": "2026-01-01", "last": "2026-01-02"}
    api("/schedules", {"name": "nightly", "settings": {"job": "total", "cron": "0 3 1,2 1 *"}})
    dues = api(f"{path}/backfill/plan", days)["dues"]
    assert api.repeated(f"{path}/backfill", days, user="planner", key="b")["total"] == 2
    until(lambda: not api(f"{path}/runs")["backfill"], "it has not ended")
    assert api(f"{path}/backfill", days, user="planner", key="b")["total"] == 2
    runs = api(f"{path}/runs")
    assert (runs["backfill"], [each["due"] for each in runs["runs"]]) == (None, dues)


@pytest.mark.parametrize(
    ("path", "body"),
    [
        (
            "/pipelines",
            {"pipeline": {"name": "p", "stages": [{"name": "s", "jobs": [{"name": "echo"}]}]}},
        ),
        ("/schedules/{}/backfill", {"first": far_day(2025), "last": far_day(2025)}),
    ],
)
def test_a_rounded_parameter_is_warned_of(api, queue, path, body):
    yearly = {"type": "cron", "line": far_cron(3)}
    schedule = {"job": "total", "queue": queue, "rule": yearly, "params": {"rate": 0.5}}
    api("/schedules", {"name": queue, "settings": schedule})
    text = json.dumps(body | {"params": {"rate": 1.5}}).replace("1.5", "1.50000000000000000001")
    headers = api.headers() | {"content-type": "application/json"}
    reply = api.http.post(api.urls[0] + path.format(queue), content=text, headers=headers)
    assert "is rounded to 1.5" in " ".join(reply.raise_for_status().json()["warnings"])
    if path == "/pipelines":  # other tests list the running ones
        assert api(f"{path}/{reply.json()['id']}?wait=50")["state"] == "done"


def test_a_backfill_is_paused_resumed_and_cancelled(api, queue):
    path, yearly = f"/schedules/{queue}", {"type": "cron", "line": far_cron(3)}
    api("/schedules", {"name": queue, "settings": {"job": "total", "queue": queue, "rule": yearly}})
    started = api(f"{path}/backfill", {"first": far_day(2023), "last": far_day(2025)})
    assert started == {"total": 3, "warnings": []}
    for action, paused in (("pause", True), ("resume", False)):
        api(f"{path}/backfill/{action}", {})
        assert api(f"{path}/runs")["backfill"]["paused"] is paused
    api(f"{path}/backfill/cancel", {})
    assert api(f"{path}/runs")["backfill"] is None


def test_refusals_of_the_protocol_are_json(api):
    url, headers = f"{api.urls[0]}/jobs", api.headers()
    replies = [
        api.http.get(f"{api.urls[0]}/batches"),
        api.http.post(url + "z"),
        api.http.post(url, data={"name": "echo"}, headers=headers),
        api.http.post(url, json=echo(), headers=headers | {"origin": "http://other.example"}),
    ]
    assert [each.status_code for each in replies] == [405, 404, 415, 403]
    assert {each.json()["outcome"] for each in replies} == {"not done"}
    assert replies[0].headers["allow"] == "POST"


@pytest.mark.skipif(not (EXAMPLE / "node_modules").exists(), reason="make test-all installs it")
def test_the_typescript_example_runs_with_a_generated_client(api, proxy):
    environment = os.environ | {"COORD_URL": proxy, "COORD_TOKEN": api.tokens["operator"]}
    for script in ("build", "start"):
        command = ["npm", "run", "--silent", "--no-update-notifier", script]
        ran = subprocess.run(
            command, cwd=EXAMPLE, env=environment, capture_output=True, check=False
        )
        assert ran.returncode == 0, ran
    assert ran.stdout == b"order 17 shipped for 4200 cents\n"
