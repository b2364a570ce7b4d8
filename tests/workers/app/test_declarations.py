"""Periodic jobs, gates and limits are declared without a connection; a release stores them."""

from datetime import timedelta
from pathlib import Path

import attrs
import msgspec
import pytest

from coord.errors import Misuse
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App, AsyncKit, Encryption, Gate, Kit, Limit, Signal, State
from coord.workers.declarations.owners import Owner
from coord.workers.declarations.releases import STARTING_MS, Release
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters, encode_functions
from coord.workers.jobs.keys import Places
from coord.workers.worker_registry import WorkerEntry

PLACES = Places()


def shop(cron="0 3 * * *", **settings):
    app = App(connect=pytest.fail, **settings)

    @app.periodic(cron, zone="Europe/Berlin")
    @app.job
    def sweep() -> None: ...

    @app.job(queue="push")
    def push(text: str) -> None: ...

    app.periodic(timedelta(hours=1), push.call("hello"), name="hourly", overlap="allow")
    app.declare_gate(Gate("approval", Signal("go"), queue="push"))
    app.declare_limit("provider", Limit(concurrency=2))
    return app


@pytest.mark.parametrize("codecs", [[], [Encryption({1: b"k" * 32})]])
def test_the_kit_sees_the_declarations(codecs):
    app = shop(codecs=codecs)
    with Kit(app, start="2026-01-01T00:30:00") as kit:
        kit.advance(hours=2)
        assert [each.name for each in kit.jobs(state=State.DONE)] == ["sweep"]
        assert kit.counts("push")[State.READY] == 2
        assert [each.name for each in kit.limits.list()] == ["provider"]
        assert {each.action for each in app.wait(app._store_declarations())} == {"keep"}


@in_loop
async def test_the_async_kit_sees_the_declarations():
    async with AsyncKit(shop()) as kit:
        assert len(await kit.schedules.list()) == 2


def test_a_release_is_named_by_what_it_declares():
    secret = [Encryption({1: b"k" * 32})]
    assert shop(codecs=secret)._release == shop(codecs=secret)._release
    assert shop()._release != shop("0 4 * * *")._release
    assert App(name="shop")._release == ("app.shop", "")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("app.periodic('0 25 * * *')", "25"),
        ("app.periodic('0 3 * * *', zone='Mars')", "Mars"),
        ("app.periodic('0 3 * * *', sweep, name='b', overlaps=1)", "overlaps"),
        ("app.periodic('0 3 * * *')(print)", "put @app.job below"),
        ("app.periodic('0 3 * * *')(app.job_type('push'))", "text"),
        ("app.periodic('0 4 * * *', sweep)", "already declared"),
        ("app.declare_limit('provider', Limit(concurrency=3))", "already declared"),
    ],
)
def test_a_wrong_declaration_is_refused_at_once(line, error):
    app = shop()
    with pytest.raises(Misuse, match=error):
        exec(line, {**globals(), "app": app, "sweep": app.job_type("sweep")})


def test_only_modules_that_every_worker_imports_may_declare():
    line = "app.declare_limit('mail', Limit(concurrency=3))"
    exec(line, {"__name__": "shop.mail", "app": App(include=["shop"]), "Limit": Limit})
    with pytest.raises(Misuse, match=r'include=\["shopping"\]'):
        exec(line, {"__name__": "shopping", "app": App(include=["shop"]), "Limit": Limit})


SHOP = Owner(functions=("sweep",), host="h", file="/app/shop.py")


class Deploy:
    def __init__(self):
        self.cluster = LocalCluster()
        self.client = self.cluster.client()
        self.old, self.new, self.empty = (
            Release(self.client, PLACES, "app.shop", each, SHOP) for each in ("a", "b", "")
        )

    async def register(self, name, release, function="sweep"):
        known = KnownFunctions(functions={function: Parameters()})
        required = (it.name for it in msgspec.structs.fields(WorkerEntry) if it.required)
        entry: dict[str, object] = dict.fromkeys(required, 0)
        entry |= {"name": name, "host": "h", "version": "0.13.0", "queues": []}
        entry |= {"tags": release.tags, "functions": known.hash}
        await self.client.put(PLACES.workers + name.encode(), msgspec.json.encode(entry))
        await self.client.put(PLACES.functions_of(known.hash, name), encode_functions(known))

    async def may_store(self, worker="me"):
        every = (self.empty, self.old, self.new)
        return [not await each.obstacle(worker) for each in every]


@in_loop
async def test_an_old_release_waits_while_a_newer_one_starts_or_runs():
    deploy = Deploy()
    assert not await deploy.empty.has_work()
    for each in (deploy.old, deploy.new, deploy.old):
        await each.announce()
    assert await deploy.may_store() == [False, False, True]
    deploy.cluster.advance(by=(STARTING_MS + 1) / 1000)
    assert await deploy.may_store() == [True, True, True]
    await deploy.register("w", deploy.new)
    assert await deploy.may_store() == [False, False, True]
    assert await deploy.may_store("w") == [True, True, True]  # it has reloaded
    assert await deploy.empty.has_work()
    await deploy.empty.note_stored()
    assert not await deploy.empty.has_work()


@in_loop
async def test_an_applied_release_stays_until_its_first_worker_or_the_next_apply():
    deploy = Deploy()
    await deploy.old.announce()
    for release, may_old_store in ((deploy.new, False), (deploy.old, True)):
        async with release.applying():
            pass
        deploy.cluster.advance(by=10 * STARTING_MS / 1000)
        assert (await deploy.may_store())[1] is may_old_store


@pytest.mark.parametrize(
    ("functions", "host", "is_same"),
    [(("bill", "sweep"), "other", True), (("bill",), "h", True), (("bill",), "other", False)],
)
@in_loop
async def test_a_source_stays_with_its_application_while_that_has_no_worker(
    functions, host, is_same
):
    deploy = Deploy()
    await deploy.old.announce()
    await deploy.old.note_stored()
    stored = (await deploy.client.get(PLACES.space + b"release/app.shop/owner/")).kvs[0].value
    assert stored + b"\n" == (Path(__file__).parents[2] / "golden/source-owner-1.json").read_bytes()
    later = Owner(functions=functions, host=host, file=SHOP.file)
    assert await attrs.evolve(deploy.empty, application=later).has_work() is is_same
    declaring = attrs.evolve(deploy.new, application=later)
    if not is_same:
        with pytest.raises(Misuse, match=r"jobs: sweep.*App\(name=.*--source app.shop"):
            await declaring.has_work()
        async with declaring.applying():
            pass
    assert await declaring.has_work()


@in_loop
async def test_another_application_of_the_same_name_is_no_release():
    deploy = Deploy()
    await deploy.old.announce()
    await deploy.register("w", deploy.old, "bill")
    await deploy.new.announce()
    assert "App(name=...)" in await deploy.new.obstacle("me")
