"""Workers with real libraries and databases: failures, restarts and open transactions."""

from pathlib import Path

import pytest
from aiohttp import test_utils, web

from coord.testing.local import LocalCluster, in_loop
from coord.workers import Backoff, Job, JobStore, State
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children import failure_streaks
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
HERE = Path(__file__).parent


@in_loop
async def test_libraries_hold_nothing_up_and_jobs_survive_a_database_restart(server, monkeypatch):
    database = server("postgresql")
    monkeypatch.setenv("DATABASE_URL", database.url)
    monkeypatch.setenv("PYTHONPATH", str(HERE), prepend=":")
    monkeypatch.setattr(failure_streaks, "INTERVAL_S", 0.0)  # recycle without waiting five minutes
    store = JobStore(LocalCluster().client())

    async def run(name, **args):
        job = Job(name, args, attempts_max=100, backoff=Backoff(factor=1))
        ending = await ended(store, job)
        assert ending.state is State.DONE, ending.cause
        return ending

    async with (
        test_utils.TestServer(web.Application()) as site,
        working(store.client, "library_app:app", crew={"cancel_grace_ms": 0}),
    ):
        # Without a grace period, any wait for a library would cost the process.
        retried = await run("open_clients_and_fail", address=f"127.0.0.1:{site.port}")
        assert f"ValueError: {result(retried)}" in retried.history[0].cause
        pid = result(await run("use_connection"))
        database.kill()
        database.start()
        pooled = await run("use_pool")
        assert (result(pooled), pooled.attempt) == (pid, 1)
        assert result(await run("use_connection")) != pid


@pytest.mark.parametrize("kind", ["sqlite3", "postgresql", "mysql"])
def test_a_django_job_with_uncommitted_writes_fails(server, start, tmp_path, kind):
    port = 0 if kind == "sqlite3" else server(kind).port
    process = start(str(HERE / "open_transactions.py"), kind, str(port))
    assert process.wait(TIMEOUT_S) == 0, (tmp_path / "log").read_text()


def test_relay_errors_survive_disable_existing_loggers(start, tmp_path):
    (tmp_path / "db").touch()
    (tmp_path / "quiet.py").write_text(
        "import logging.config\nfrom coord.workers import App\n"
        "app = App()\nlogging.config.dictConfig({'version': 1})\n"
    )
    start("-m", "coord.cli", "outbox", "relay", "-A", "quiet", f"sqlite:///{tmp_path}/db")
    log = (tmp_path / "log").read_text
    until(lambda: "coord_outbox" in log(), log)
