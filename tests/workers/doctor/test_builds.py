"""The doctor and the metrics tell how elected builds are going."""

import asyncio
import os
from typing import Any

import pytest

from coord.auth.records import RoleRecipe
from coord.client.auth import RoleInfo, UserInfo, permission
from coord.errors import ErrorCode, Refused
from coord.recipes import BlobStore, Build, Reporter
from coord.recipes.builds import status
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers.builds import actions as build_actions
from coord.workers.builds.reports import build_findings, read_builds
from coord.workers.doctor.problems import ProblemStore
from coord.workers.doctor.role_findings import RoleFacts, unwatched_builds
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from coord.workers.roles import worker
from coord.workers.roles.renewal import renewal
from coord.workers.testing.hand_timer import HandTimer

pytestmark = pytest.mark.timeout(60)


class Installation:
    """A build whose first version is an hour old."""

    async def start(self) -> "Installation":
        self.cluster, self.timer = LocalCluster(), HandTimer()
        self.client = self.cluster.client()
        self.jobs, self.build = JobStore(self.client, timer=self.timer), Build(self.client, "b/")
        self.build._versions.timer = self.timer
        async with self.build.follow(lambda _: "old") as view:
            await view.wait()
        self.timer.advance(3_600_000)
        return self

    async def said(self) -> list[tuple[str, str, str]]:
        found = await ProblemStore(self.jobs).list()
        return [(it.severity.value, it.problem, it.text) for it in found if it.about == "build b/"]

    async def metrics(self) -> dict[str, float]:
        numbers, start = await count_jobs(self.jobs), "coord_build_"
        series: dict[str, Any] = {
            it.name: it.read(numbers) for it in OF_ALL_JOBS if it.name.startswith(start)
        }
        return {name.removeprefix(start): it["b/"] for name, it in series.items() if it}


@in_loop
async def test_a_build_is_quiet_until_nobody_builds_or_it_seems_to_hang() -> None:
    installation = await Installation().start()
    published_s = installation.timer.now_unix_ms() / 1000 - 3_600

    async def hang(_) -> str:
        async with Reporter(installation.client, None, "b/progress/") as reporter:
            reporter.report("pages", 1, 4)
            await asyncio.Event().wait()
        return "never"

    assert await installation.said() == []
    await installation.build.rebuild()
    unbuilt = "a rebuild was requested, but no builder is running; version 1 is 1 h old"
    assert await installation.said() == [("warning", "unbuilt", unbuilt)]
    async with installation.build.follow(hang, "n1"):
        await settle(200)
        assert await installation.said() == []
        assert await installation.metrics() == {
            "version": 1,
            "published_timestamp_seconds": published_s,
            "attempts": 1,
            "progress_ratio": 0.25,
        }
        installation.timer.advance(120_000)
        ((_, problem, text),) = await installation.said()
        assert (problem, "n1 has been building for 2 min" in text) == ("stalled", True)


@in_loop
async def test_a_failure_is_named_without_its_text_and_can_be_acknowledged() -> None:
    async def fail(_) -> str:
        raise LookupError("customer 7")

    installation = await Installation().start()
    await installation.build.rebuild()
    async with installation.build.follow(fail, "n1") as view:
        await view.until(lambda: "customer 7" in str(view.error))
        problems = ProblemStore(installation.jobs)
        (found,) = await problems.list()
        assert found.text.startswith("has failed with LookupError")
        assert ("customer" in found.text, found.detail) == (False, "LookupError: customer 7")
        await problems.acknowledge([found])
        assert [each[:2] for each in await installation.said()] == [("note", "failing")]


@in_loop
async def test_a_build_that_was_given_up_is_an_error_with_its_remedy(monkeypatch) -> None:
    async def crash(leadership) -> str:
        await installation.client.revoke(leadership._session.lease)
        installation.cluster.notice_lost_sessions()
        await asyncio.Event().wait()
        return "never"

    monkeypatch.setattr(status, "PAUSE_S", 0.0)
    installation = await Installation().start()
    await installation.build.rebuild()
    async with installation.build.follow(crash, "n1") as view:
        await view.until(lambda: "given up" in str(view.error))
    ((severity, problem, text),) = await installation.said()
    assert (severity, problem) == ("error", "given_up")
    assert "coord build rebuild b/" in text
    await installation.client.delete("b/", prefix=True)
    assert (await installation.said(), await installation.metrics()) == ([], {})


@in_loop
async def test_a_rebuild_request_is_reported_although_no_builder_has_ever_run() -> None:
    installation = await Installation().start()
    await installation.client.delete("", from_key=True)
    await installation.build.rebuild()
    unbuilt = "a rebuild was requested, but no builder is running; there is no version"
    assert await installation.said() == [("error", "unbuilt", unbuilt)]


@pytest.mark.parametrize(
    ("denied", "about", "prefix"), [("get", "builds", "coord.builds/"), ("txn", "build b/", "b/")]
)
@in_loop
async def test_builds_that_may_not_be_read_are_named(denied, about, prefix, monkeypatch) -> None:
    async def deny(*_, **__) -> None:
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    installation = await Installation().start()
    assert not list(build_findings(await read_builds(installation.jobs), 0))
    monkeypatch.setattr(installation.client, denied, deny)
    found, *_ = build_findings(await read_builds(installation.jobs), 0)
    assert (found.severity.value, found.about) == ("note", about)
    assert found.text.endswith(f"coord role grant ROLE read --prefix {prefix}")


@in_loop
async def test_workers_that_may_not_read_a_build_are_named_until_they_may() -> None:
    installation = await Installation().start()
    places, builds = installation.jobs.places, await read_builds(installation.jobs)

    def advice(*readable: str) -> list[str]:
        recipe = RoleRecipe("worker", places.space)
        granted = (*worker(places.space), *(permission("read", it, prefix=True) for it in readable))
        role = renewal(RoleInfo("workers", granted, recipe=recipe), {places.space})
        facts = RoleFacts([UserInfo("w", ("workers",)), UserInfo("guest", ())], [role], True)
        return [it.text.partition("; run ")[2] for it in unwatched_builds(facts, places, builds)]

    grant = "coord role grant workers read --prefix "
    assert advice() == [grant + "coord.builds/", grant + "b/"]
    assert advice("coord.builds/") == [grant + "b/"]
    assert advice("coord.builds/", "b/") == []


@pytest.mark.parametrize("end", ["mended", "closed"])
@in_loop
async def test_a_view_is_named_for_as_long_as_its_load_fails(tmp_path, end) -> None:
    def load(path) -> None:
        if path.read_text() == "old":
            raise LookupError("customer 7")

    installation = await Installation().start()
    async with installation.build.follow(name="n1", into=tmp_path / "index", load=load) as view:
        await view.until(lambda: "customer 7" in str(view.error))
        await settle(300)
        text = "1 server cannot use the newest version: n1 (LookupError); version 1 is 1 h old"
        assert await installation.said() == [("warning", "behind", text)]
        if end == "mended":
            await installation.build.take_part(
                None, lambda _: "new", after=await installation.build.revision()
            )
            await view.wait()
            await settle(300)
            assert await installation.said() == []
    assert await installation.said() == []


@in_loop
async def test_a_view_that_may_not_report_says_so_and_continues(tmp_path, monkeypatch, caplog):
    async def deny(*_, **__) -> None:
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    installation = await Installation().start()
    monkeypatch.setattr(client := installation.cluster.client(), "put", deny)
    view = Build(client, "b/").follow(into=tmp_path / "index", load=lambda at: int(at.read_text()))
    async with view:
        await view.until(lambda: "ValueError" in str(view.error))
        await settle(300)
        assert caplog.text.count("readwrite --prefix b/behind/") == 1
        await installation.build.take_part(
            None, lambda _: "7", after=await installation.build.revision()
        )
        assert ((await view.wait()).loaded, view.error) == (7, None)


async def leave_last_report(installation, pid=None):
    """Leave the keys of a view whose short lease has expired."""
    async with installation.build.follow(name="n1") as view:
        await view.wait()
        await settle(300)
        assert len((await read_builds(installation.jobs)).reports[0].servers) == 1
        (last,) = (await installation.client.get("b/servers/last-", prefix=True)).kvs
    assert not (await installation.client.get("b/servers/", prefix=True)).kvs
    key = last.key.replace(b"-%d-" % os.getpid(), b"-%d-" % pid) if pid else last.key
    await installation.client.put(
        key, last.value, lease=(await installation.client.grant(ttl=3600)).lease
    )


@pytest.mark.parametrize("has_exited", [False, True])
@in_loop
async def test_an_unreachable_server_is_reported_unless_its_process_has_exited(has_exited):
    installation = await Installation().start()
    await leave_last_report(installation, pid=2**30 if has_exited else None)
    assert await installation.said() == []  # it has the newest version
    await installation.build.take_part(
        None, lambda _: "new", after=await installation.build.revision()
    )
    ((_, problem, text),) = await installation.said()
    assert (problem, "n1 on version 1" in text) == ("unreachable", True)
    async with installation.build.follow(name="n2"):
        await settle(300)
    assert bool(await installation.said()) != has_exited


@pytest.mark.parametrize("trouble", ["none", "damaged", "deleted", "not mounted", "object store"])
@in_loop
async def test_an_operators_rollback_verifies_the_stored_data(tmp_path, trouble):
    place = str(tmp_path / "blobs")
    (tmp_path / "blobs").mkdir()
    if trouble == "object store":
        pytest.importorskip("fsspec")
        place = f"memory://{place}"
    installation = await Installation().start()
    build = Build(installation.client, "large/", blobs=BlobStore(place, create=True))
    good = await build.take_part(None, lambda _: bytes(2**20 + 1))
    bad = await build.take_part(None, lambda _: "bad", after=good.revision)
    report = await build_actions.find_build(installation.jobs, "large/")
    if trouble == "damaged":
        next(tmp_path.glob("blobs/build-*")).write_bytes(b"x" * (2**20 + 1))
    elif trouble == "deleted":
        next(tmp_path.glob("blobs/build-*")).unlink()
    elif trouble == "not mounted":
        place = (tmp_path / "blobs").rename(tmp_path / "elsewhere")
    remedy = {}
    if trouble != "none":
        is_lost = trouble in ("damaged", "deleted")
        with pytest.raises(Refused, match="is lost" if is_lost else "cannot verify"):
            await build_actions.roll_back(installation.jobs, report, 1)
        assert await build.revision() == bad.revision
        remedy = {"verify": False} if is_lost else {"blobs": BlobStore(place)}
    assert await build_actions.roll_back(installation.jobs, report, 1, **remedy) == 3
