"""A consumer of two datasets also processes the updates that arrive while it is running."""

import os
from contextlib import closing

import pytest

from coord.testing.local_cluster import started_cluster
from coord.workers import App, Unique
from tests.waiting import until
from tests.workers.console.shop import running_worker
from tests.workers.gates import datasets_app

pytestmark = pytest.mark.integration


@pytest.fixture
def endpoints(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("nodes"), nodes=1) as cluster:
        yield cluster.endpoints


def test_updates_during_the_run_cause_another_run(endpoints, tmp_path):
    def produce(name, version):
        (tmp_path / name).write_text(version)
        join.enqueue(str(tmp_path))
        app.gates.signal("inputs", name)

    def joined():
        return (tmp_path / "joined").read_text().split()

    (tmp_path / "joined").touch()
    os.mkfifo(tmp_path / "finish")
    with (
        closing(App(endpoints, space="datasets/")) as app,
        running_worker(endpoints, "datasets/", f"{datasets_app.__name__}:app", "join"),
    ):

        @app.job(name="join", queue="join", unique=Unique(policy="debounce"))
        def join(folder: str) -> None: ...

        app.gates.set(datasets_app.GATE)
        produce("orders", "1")
        produce("stock", "1")
        until(lambda: joined() == ["11"])
        produce("orders", "2")
        produce("stock", "2")
        (tmp_path / "finish").write_text("")
        until(lambda: joined() == ["11", "22"])
