"""Every Python block of the docs runs.

A page that is complete by itself needs no test of its own. The tests here supply what other pages
leave to the reader, play the other processes, and call the functions that a page only defines.
"""

import asyncio
import base64
import contextlib
import logging
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from datetime import date
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

import coord
from coord import recipes
from coord.cli.jobs.parts.pipeline_source import find_pipeline
from coord.recipes import blocking
from coord.testing import LocalCluster
from coord.testing.local import in_loop, settle
from coord.testing.local_cluster import started_cluster
from coord.workers import State
from tests.docs.pages import ROOT, TUTORIALS, blocks
from tests.docs.snippets import Snippets
from tests.docs.stubs import Paid, job, steps

DOCS = ROOT / "docs"
UNCLAIMED = {
    path.relative_to(DOCS).as_posix()
    for path in DOCS.rglob("*.md")
    if path not in TUTORIALS and any(it.language == "python" for it in blocks(path.read_text()))
}


def runs(*pages: str) -> pytest.MarkDecorator:
    """Give a test each of these pages as `page`; the last tests of this file get the others."""
    UNCLAIMED.difference_update(pages)
    return pytest.mark.parametrize("page", pages, indirect=True)


@pytest.fixture
def page(request, tmp_path, monkeypatch, shop) -> Iterator[Snippets]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COORD_ENDPOINTS", "required")  # never the embedded store of the user
    failed = request.session.testsfailed
    with contextlib.closing(Snippets(DOCS / request.param, tmp_path)) as snippets:
        monkeypatch.setitem(sys.modules, "page", snippets.module)
        yield snippets
    assert not snippets.pending or request.session.testsfailed > failed


# Jobs


@runs("jobs/jobs.md")
def test_checkpoints_work_as_shown(page):
    written: list[int] = []
    page.given(addresses=["a", "b"], write_page=written.append)
    page.run("include=").export.enqueue(3).result()
    assert written == [0, 1, 2]
    page.run()


@runs("jobs/hooks.md")
def test_hooks_work_as_shown(page):
    tracer = SimpleNamespace(span=Mock(return_value=contextlib.nullcontext()))
    page.given(tracer=tracer)
    shown = page.run("send.options")
    page.given(send=job(shown.app, "send", lambda to: None))
    page.run().send.enqueue("bob").result()
    assert tracer.span.call_count == 2


@runs("jobs/batches.md")
def test_each_job_of_a_batch_gets_its_result(page):
    page.given(**steps(deliver=None))
    shown = page.run()
    mail = shown.send.enqueue("ann")
    page.kit.advance(seconds=2)
    assert (shown.handle.result(), mail.result()) == (3, None)


@runs("jobs/codecs.md")
def test_a_value_passes_the_codecs_unchanged(page, monkeypatch):
    monkeypatch.setenv("JOB_KEY_1", base64.b64encode(os.urandom(32)).decode())
    Path("jobs").mkdir()
    Path("jobs/coord-values").touch()
    large = os.urandom(300_000).hex()
    assert job(page.run().app, "echo", lambda text: text).enqueue(large).result() == large
    assert len(list(Path("jobs").iterdir())) > 1


@runs("jobs/gates.md")
def test_the_gate_releases_its_jobs(page):
    app = page.run("gates.wait").app
    app.enqueue_many([job(app, "publish", lambda: None).options(queue="deploy").call()] * 3)
    page.run()
    assert page.kit.counts("deploy")[State.DONE] == 3


@runs("jobs/pipelines.md")
def test_the_pipeline_merges_its_results(page, shop):
    shown = page.run("pipelines.wait")
    shop.app.pipelines.signal(shown.id, "go")
    page.run()
    assert list(shop.app.pipelines.results(shown.id, "merge")) == [3]


def test_the_pipeline_files_are_valid(tmp_path):
    shown = blocks((DOCS / "jobs" / "pipelines.md").read_text())
    for language, stages in {"yaml": 6, "toml": 1}.items():
        file = tmp_path / f"nightly.{language}"
        file.write_text("".join(each.text for each in shown if each.language == language))
        assert len(find_pipeline(str(file)).stages) == stages


@runs("jobs/runs.md", "coming-from/airflow.md")
def test_the_scheduled_pipeline_runs_overnight(page):
    app = page.run("webhook" if "webhook" in page.text else "").app
    page.kit.advance(days=1, hours=6)
    assert page.kit.counts()[State.DONE] >= 2
    assert app.jobs.counts("default")[State.DEAD] == 0
    page.run()


@runs("jobs/steward.md")
@in_loop
async def test_the_custom_chore_counts_rooms(page, monkeypatch):
    client = LocalCluster().client()
    await client.put("rooms/1", "")
    monkeypatch.setattr(coord.aio, "connect", lambda **options: contextlib.nullcontext(client))
    main = asyncio.create_task(page.run().main())
    await settle(500)
    assert (await client.get("count")).kvs[0].value == b"1"
    main.cancel()


@runs("jobs/durable-functions.md")
def test_the_durable_functions_work_as_shown(page, monkeypatch):
    payments = SimpleNamespace(CardDeclined=ValueError, Paid=Paid, Pending=date)
    monkeypatch.setitem(sys.modules, "payments", payments)
    shown = page.run()
    page.given(**steps(charge=Paid(), bill=1, escalate=None))
    subscription = shown.subscription.enqueue("ann")
    assert shown.pay.enqueue(1).result() is None
    approval = shown.approve.enqueue(1)
    page.kit.advance(days=3)
    assert approval.result() is None
    assert subscription.status().state is State.LATER


@runs("jobs/durable-progress.md")
def test_a_client_reads_state_and_streams(page, capsys):
    page.given(**steps(create_payment="/pay", ask_model=["Be", "cause"]))
    page.run("until='paid'").handle.signal("paid")
    shown = page.run("answers = ")
    assert (shown.url, shown.stage, capsys.readouterr().out) == ("/pay", "unpaid", "Because")
    page.given(handle=shown.agent.enqueue("Why?"))
    assert list(page.run().answers.values()) == ["Because"]


@runs("jobs/durable-signals.md")
def test_signals_reach_their_functions(page):
    shown = page.run()
    page.given(**steps(send_digest=None), ship=job(shown.app, "ship", lambda order: order))
    order = shown.fulfil.enqueue(17)
    shown.on_payment(17, 4200, "event 1")
    shown.on_comment("ann", "hello")
    digest = shown.digest.find(user="ann")
    page.kit.advance(minutes=10)
    assert (order.result(), digest.result()) == ("shipped", None)
    assert shown.deliver.enqueue(7).result() == "parcel 7"


# Pages that need a server


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory) -> Iterator[Any]:
    with started_cluster(tmp_path_factory.mktemp("docs"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints, monkeypatch) -> Iterator[coord.Client]:
    """A client of a local member, to which the page connects too, whatever address it names."""
    connect, connect_async = coord.connect, coord.aio.connect

    def connect_locally(address=None, *, user=None, password=None, cacert=None, **options):
        return connect(endpoints, timeout=60, **options)

    monkeypatch.setattr(coord, "connect", connect_locally)
    monkeypatch.setattr(
        coord.aio, "connect", lambda **options: connect_async(endpoints, timeout=60)
    )
    with coord.connect() as connected:
        yield connected


@pytest.mark.integration
@runs("reference/client.md")
def test_the_calls_of_the_client_work_as_shown(page, client):
    page.given(secret="")
    page.run("aio.connect")
    asyncio.run(page.run_async("client.get("))
    page.given(client=client)
    page.run("session.lost.wait")
    with client.watch("services/a") as registered:
        revoker = threading.Thread(
            target=lambda: client.revoke(next(registered).events[0].kv.lease)
        )
        revoker.start()
        page.run("session.suspend")
        revoker.join()
    session = client.session(ttl=60)
    page.given(session=session, number=session.lease, queue=blocking.Queue(client, "mail/"))
    page.run("for batch in watch")
    client.put("config/rate", "100")
    page.given(print=Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):  # the way out of its endless loop
        page.run("tls://")
    page.given(print=print)
    assert page.run().event.kv.key == b"config/rate"


@pytest.mark.integration
@runs("recipes/blocking.md")
def test_the_blocking_recipes_observe_and_pay(page, client):
    with client.session() as session:
        blocking.Election(client, "office/builder/").campaign(session, "ann")
        assert page.run().leader.value == b"ann"
    assert client.get("account/a").kvs[0].value == b"-10"


@pytest.mark.integration
@runs("coming-from/etcd.md")
def test_the_program_writes_its_key(page, client):
    page.run()
    assert client.get("config/rate").kvs[0].value == b"250"


@pytest.mark.integration
@runs("operations/memory.md")
def test_a_consumer_writes_with_the_reserve(page, client):
    page.run()
    assert client.get("results/17").kvs[0].value == b"done"


@pytest.mark.integration
@runs("jobs/workers.md")
@in_loop
async def test_a_worker_in_a_process_registers(page, client, tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "jobs.py").write_text("from coord.workers import App\napp = App()")
    async with coord.aio.connect() as other, other.watch("coord/worker/box-1") as registry:
        registered = asyncio.ensure_future(anext(registry))
        await page.run_async(until=registered)
        assert b"mail" in registered.result().events[0].kv.value


# Integrations


def needs(library: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(find_spec(library) is None, reason=f"needs {library}")


@needs("celery")
@runs("integrations/celery.md")
def test_celery_tasks_can_be_sent_in_a_block(page):
    page.given(resize=Mock(), paths=["a.png", "b.png"])
    assert len(page.run().results) == 2


@needs("flask")
@runs("web/README.md")
def test_the_flask_application_can_be_created(page):
    assert page.run().jobs.hooks


@needs("sqlalchemy")
@runs("web/outbox.md")
def test_the_outbox_gets_a_row(page, shop):
    from sqlalchemy import create_engine, orm

    engine = create_engine("sqlite:///shop.db")
    with orm.Session(engine) as session:
        page.given(app=shop.app, ship=shop.send, engine=engine, session=session)
        page.given(**steps(create_order=Paid()))
        with engine.begin() as connection:
            page.run("session.begin").outbox.create_table(connection)
        page.run("Relay")
        with engine.begin() as connection:
            assert connection.exec_driver_sql("DELETE FROM coord_outbox").rowcount == 1
        page.run()
    page.close()  # first, because its kit reads the outbox once more
    engine.dispose()


@needs("sentry_sdk")
@needs("opentelemetry")
@runs("web/telemetry.md")
def test_a_job_runs_under_the_hooks_of_telemetry(page, monkeypatch):
    monkeypatch.setattr("sentry_sdk.init", Mock())  # it would instrument the process of all tests
    page.given(handler=logging.NullHandler())
    assert job(page.run().app, "one", lambda: 1).enqueue().result() == 1


@needs("django")
@pytest.mark.integration
@runs("web/django.md")
def test_django_accepts_the_settings_and_tasks(page):
    page.pending.clear()  # Django can be set up only once, so they run in a process of their own
    program = [sys.executable, "-m", "tests.docs.django_page"]
    assert subprocess.run(program, cwd=ROOT, check=False).returncode == 0


# Recipes


async def recipe_client(page: Snippets) -> Any:
    """Give a page the `client` and the `session` that all pages of recipes presume."""
    client = LocalCluster().client()
    page.given(client=client, session=await client.session())
    return client


@runs("recipes/barrier.md")
@in_loop
async def test_five_pass_the_barriers(page):
    client = await recipe_client(page)

    async def rehearse():
        barrier = recipes.DoubleBarrier(client, "rehearsal", 5)
        await (await barrier.enter(await client.session())).leave()

    await (await page.run_async("barrier.wait")).barrier.open()
    await asyncio.gather(page.run_async(), *(rehearse() for _ in range(4)))
    assert page.module.inside.together_since > 0


@runs("recipes/build.md")
@in_loop
async def test_a_build_has_versions_and_large_results(page, tmp_path):
    await recipe_client(page)
    (tmp_path / "index").mkdir()
    page.given(**steps(load=None), build_index=iter("abcdefgh").__next__)
    page.given(write_index=lambda path: Path(path).write_text("large"))
    await page.run_async("after=built.revision")
    page.given(session=await page.module.client.session())
    assert (await page.run_async("pathlib")).newer.version == 2
    await recipe_client(page)
    await page.run_async()
    assert (tmp_path / "index.db").read_text() == "large"


@runs("recipes/gate.md")
@in_loop
async def test_the_gates_of_recipes_open(page):
    client = await recipe_client(page)
    for key in ("gates/go", *(f"parse/done/{n}" for n in range(120))):
        await client.put(key, "ann")
    leadership = await recipes.Election(client, "office/").campaign(page.module.session, "ann")
    page.given(leadership=leadership, task="urgent")
    shown = await page.run_async()
    assert (await shown.queue.counts()).ready == 1


@runs("recipes/hand_over.md")
@in_loop
async def test_the_lock_is_handed_over(page):
    client = await recipe_client(page)
    shown = await page.run_async()
    hold = await shown.lock.acquire(await client.session())
    _, taken = await asyncio.gather(shown.holder(hold), shown.successor(shown.session))
    assert taken.token > hold.token


@runs(*sorted(name for name in UNCLAIMED if name.startswith("recipes/")))
@in_loop
async def test_other_recipes_run_without_an_error(page):
    async def lines_of(address):
        yield "a line"

    client = await recipe_client(page)
    for key in ("nodes/1", "nodes/2", "nodes/3", "account/a", "from/1"):
        await client.put(key, "50")
    page.given(**{name: Mock() for name in ("act", "save_elsewhere", "page_somebody")})
    page.given(start_building=Mock(), stop_building=Mock(), ask=AsyncMock())
    page.given(lines_of=lines_of, data=b"")
    async with recipes.Registry(client).register("search", recipes.Instance("127.0.0.1:80")):
        await page.run_async()


@runs(*sorted(UNCLAIMED))
def test_other_pages_run_without_an_error(page):
    page.run()
    page.run_tests()
