"""A job spawns more jobs than one transaction takes."""

import hashlib
from pathlib import Path

import msgspec
import pytest

from coord.workers import App, Context, Kit, NoRetry, Quota, Unique
from coord.workers.jobs.families.index import decode_fan_out
from coord.workers.jobs.operations import fan_outs
from coord.workers.worker import spawn_pages

GOLDEN = Path(__file__).parents[2] / "golden" / "fan_outs"


def make_app(count: int, *, fail: bool = False, **options):
    app = App(strict=True)
    ran, attempts = [], []

    @app.job(queue="mail", **options)
    async def send(to: int, text: str = "") -> None:
        ran.append(to)

    @app.job
    def campaign(ctx: Context) -> None:
        attempts.append(ctx.attempt)
        ctx.spawn(send.call(0))
        ctx.spawn(send.call(to, hashlib.sha256(b"%d" % to).hexdigest()) for to in range(1, count))
        if fail:
            raise NoRetry

    return app, campaign, ran, attempts


def leftovers(kit: Kit) -> list[bytes]:
    keys = [kv.key for kv in kit.client.get(b"coord/group/", prefix=True).kvs]
    return [key for key in keys if b"@spawned" in key or b"@filling" in key]


@pytest.mark.parametrize("count", [901, 1_700])
def test_each_job_runs_once_and_in_order(count, monkeypatch):
    monkeypatch.setattr(fan_outs, "PAGE_BYTES", 40_000)
    monkeypatch.setattr(spawn_pages, "MEMORY_BYTES_MAX", 50_000)
    app, campaign, ran, _ = make_app(count)
    with Kit(app) as kit:
        campaign.enqueue()
        kit.run()
        assert ran == [*range(count)]
        assert leftovers(kit) == []


def test_no_job_runs_if_the_parent_fails(monkeypatch):
    monkeypatch.setattr(fan_outs, "PAGE_BYTES", 40_000)
    app, campaign, ran, _ = make_app(2_000, fail=True)
    with Kit(app) as kit:
        campaign.enqueue()
        kit.run()
        assert ran == []
        assert leftovers(kit) == []


@pytest.mark.parametrize(
    ("limit", "value", "text"),
    [("JOBS_MAX", 1_500, "more than 1,500 jobs"), ("BYTES_MAX", 50_000, "50,000 bytes")],
)
def test_beyond_a_limit_the_parent_fails_without_a_retry(limit, value, text, monkeypatch):
    monkeypatch.setattr(fan_outs, limit, value)
    app, campaign, ran, attempts = make_app(3_000)
    with Kit(app) as kit:
        handle = campaign.enqueue()
        kit.advance(hours=1)
        assert (ran, attempts) == ([], [1])
        assert text in handle.status().ending.cause


def test_jobs_wait_for_room_in_a_quota():
    app, campaign, ran, _ = make_app(1_200)
    with Kit(app) as kit:
        app.quotas.set("queue.mail", Quota(max_jobs=150))
        app.jobs.pause("mail")
        campaign.enqueue()
        kit.advance(seconds=5)
        assert sum(app.jobs.counts("mail").values()) == 150
        app.jobs.resume("mail")
        kit.advance(seconds=5)
        assert ran == [*range(1_200)]


def test_unique_keys_apply_across_batches():
    app = App()
    ran = []

    @app.job(unique=Unique(window="1h"))
    async def send(to: int) -> None:
        ran.append(to)

    @app.job
    def campaign(ctx: Context) -> None:
        ctx.spawn(send.call(to % 500) for to in range(1_200))

    with Kit(app) as kit:
        campaign.enqueue()
        kit.run()
        assert sorted(ran) == [*range(500)]


def test_stored_pages_and_records_keep_opening():
    (batch,) = fan_outs.decode_page((GOLDEN / "page.msgpack").read_bytes())
    new_jobs = [paged.decode() for paged in fan_outs.decode_batch(batch)]
    assert [(new.queue, new.priority, new.job.args) for new in new_jobs] == [
        ("mail", 4, {"to": 1}),
        ("mail", 4, {"to": 2}),
    ]
    assert new_jobs[0].job._spawned_in == "promo/0000000000000001-19ca8a0e680"
    stored = (GOLDEN / "fan_out.json").read_bytes()
    fan_out = decode_fan_out(stored)
    assert (fan_out.waiting, fan_out.token, fan_out.item) == (1, 7, 1)
    assert msgspec.json.encode(fan_out) == stored
