"""A release cannot make a stored schedule ignore some jobs of the queue that it waits for."""

import pytest

from coord.testing.local_cluster import started_cluster
from tests.dates import far_cron
from tests.integration.servers import Host

pytestmark = pytest.mark.integration
SHOP = """
from coord.workers import App, Drained, PipelineBuilder
app = App()
by_day = dict(partition="{{day}}", latest_wins=True)

@app.job(queue="input", **{upload})
def upload(day: str) -> None: ...

@app.job(queue="input", **{rates})
def rates(day: str) -> None: ...

@app.job
def report() -> None: ...

night = PipelineBuilder("nightly")
night.stage(report, gate=Drained("input"))()
app.periodic("{cron}", night.build())
"""


def test_a_worker_starts_only_if_all_functions_of_the_queue_get_partitions(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster:
        host = Host(tmp_path, {"COORD_ENDPOINTS": cluster.endpoints})
        cron = far_cron()

        def deploy(upload, rates, *, fails=False):
            source = SHOP.format(upload=upload, rates=rates, cron=cron)
            (tmp_path / "srv/app/shop.py").write_text(source)
            return host.run("coord worker start -A shop -c 1 --until-empty", fails=fails)

        deploy("{}", "{}")
        error = deploy("by_day", "{}", fails=True)
        assert "jobs without a partition to a run, such as rates" in " ".join(error.split())
        deploy("by_day", "by_day")
