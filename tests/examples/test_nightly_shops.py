"""The nightly application gives what a plain loop gives: in the kit, and on real processes."""

import importlib
import subprocess
import sys
from datetime import date, datetime, time, timedelta
from pathlib import Path
from random import Random
from zoneinfo import ZoneInfo

import pytest

from coord.testing.local_cluster import wait_for
from coord.workers import Kit

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
BERLIN = ZoneInfo("Europe/Berlin")
SHOPS = ("north", "south", "west")
DAY = timedelta(1)


@pytest.fixture
def release(monkeypatch, tmp_path):
    """Return a function that imports the application anew."""
    monkeypatch.syspath_prepend(EXAMPLES)
    monkeypatch.chdir(tmp_path)

    def load():
        sys.modules.pop("27_nightly_shops", None)
        return importlib.import_module("27_nightly_shops")

    yield load
    sys.modules.pop("27_nightly_shops", None)


def declare(shops):
    """Store the schedules without a worker."""
    for name, line, covers, work in shops.schedules():
        settings = {"covers": covers, "recompute": 0 if name == "orders" else "35d"}
        shops.app.schedule(name, line, work, zone="Europe/Berlin", overlap="queue_all", **settings)


def at(day, hour):
    return datetime.combine(day, time(hour), BERLIN)


def by_a_loop(sales, nights):
    """Return the reports, balances and invoices for what the shops have sent in each night."""
    files, invoices, balance, owed = {}, [], 0, dict.fromkeys(SHOPS, 0)
    for night in nights:
        day = night - DAY
        files[f"report-{day}"] = 100 + sum(sales.get((night, it), 0) for it in SHOPS)
        files[f"balance-{day}"] = balance = balance + files[f"report-{day}"]
        owed = {shop: owed[shop] + sales.get((night, shop), 0) for shop in SHOPS}
        if night.day == 1:
            invoices += [f"{day:%Y-%m} {shop} {owed[shop]}" for shop in SHOPS]
            owed = dict.fromkeys(SHOPS, 0)
    return files, invoices


def stored(names):
    sent = Path("invoices").read_text().splitlines()
    return {name: int(Path(name).read_text()) for name in names}, sorted(sent)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("count", [10, pytest.param(42, marks=pytest.mark.campaign)])
def test_nights_with_faults_give_what_a_plain_loop_gives(release, count) -> None:
    shops, luck, sales = release(), Random(1), {}
    # The last ten have a change of the clocks and the end of a month.
    app, nights = shops.app, [date(2026, 2, 21) + n * DAY for n in range(42)][-count:]
    with Kit(app, start=(at(nights[0] - DAY, 8) - timedelta(minutes=15)).isoformat()) as kit:

        def until(moment):
            kit.advance(ms=round(moment.timestamp() * 1000) - kit.now_unix_ms)

        def upload(night, shop):
            sales[night, shop] = luck.randrange(100)
            shops.upload.enqueue(shop, night - DAY, str(sales[night, shop]))

        kit.advance(minutes=20)  # the first hour of orders
        for number, night in enumerate(nights):
            if number == count * 5 // 7:  # a release, whose jobs have other options
                shops.parse = shops.parse.options(hard_limit=3600)
                declare(shops)
            if luck.random() < 0.2:
                kit.fail_next(luck.choice((shops.load_orders, shops.report)).name, OSError(), 5)
            if night == date(2026, 4, 1):
                kit.fail_next(shops.send_invoice.name, OSError(), 13)
            odd, fate = luck.choice(SHOPS), luck.choice(("fine",) * 3 + ("late", "bad", "missing"))
            for shop, hour in zip(SHOPS, sorted(luck.choices((0, 1, 4, 5), k=3)), strict=True):
                until(at(night, hour))
                if shop != odd or fate == "fine":
                    upload(night, shop)
                elif fate == "bad":
                    shops.upload.enqueue(shop, night - DAY, "many")
            until(at(night, 7) + timedelta(minutes=40))
            if fate in ("late", "bad"):
                upload(night, odd)
        kit.advance(hours=1)
        for name in ("load", "orders", "report", "balance", "invoices"):
            assert app.schedules.intervals(name, holes=True, outdated=True) == ()
    files, invoices = by_a_loop(sales, nights)
    assert stored(files) == (files, invoices)


@pytest.mark.integration
@pytest.mark.timeout(600)
def test_three_nights_on_real_workers_that_are_killed(release, environment, monkeypatch) -> None:
    monkeypatch.setenv("COORD_ENDPOINTS", environment["COORD_ENDPOINTS"])
    environment["PYTHONPATH"] += f":{EXAMPLES}"
    shops, sales, workers = release(), dict[object, int](), list[subprocess.Popen[bytes]]()
    app, nights = shops.app, [date(2024, 3, 30) + n * DAY for n in range(3)]
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "27_nightly_shops:app"]

    def start_worker():
        options = ["-Q", "default,uploads", "-c", "1", "--ttl", "3", "-n", f"w{len(workers)}"]
        workers.append(subprocess.Popen([*command, *options], env=environment))

    def await_file(name):
        wait_for(Path(name).exists, 150, lambda: f"no {name}")

    try:
        declare(shops)
        for name in ("load", "orders", "report", "balance", "invoices"):
            app.schedules.pause(name)  # the present stays out of it
        for number, night in enumerate(nights):
            sales |= {(night, shop): number * 10 + at for at, shop in enumerate(SHOPS)}
            for shop in SHOPS:  # the night is long past, so its load does not wait for uploads
                shops.write(f"upload-{night - DAY}-{shop}", sales[night, shop])
        start_worker()
        for name in ("balance", "report", "load"):
            app.schedules.start_backfill(name, nights[0], nights[-1])
        app.schedules.start_backfill("orders", nights[0] - DAY, nights[-1], max_running=0)
        for night in nights[:2]:
            await_file(f"sales-{night - DAY}")
            workers[-1].kill()
            start_worker()
        await_file(f"balance-{nights[-1] - DAY}")
        app.schedules.mark_done("load", "2024-03-02", "2024-03-29", reason="before the shops")
        app.pipelines.wait(app.schedules.run("invoices", due=nights[-1]), timeout=150)
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()
        for name in ("load", "orders", "report", "balance", "invoices"):
            app.schedules.forget(name)
        app.close()
    files, invoices = by_a_loop(sales, nights)
    assert stored(files) == (files, invoices)
