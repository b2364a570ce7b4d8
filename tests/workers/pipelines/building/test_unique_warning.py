"""A unique key does not apply to the jobs of a stage, and whoever defines one is told so."""

from collections.abc import Callable
from typing import Any

import pytest

from coord.workers import App, PipelineBuilder, Unique, listed, template
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.function import JobType
from coord.workers.pipelines.building.pipeline_data import pipeline_from

pytestmark = pytest.mark.quick


def built(job: JobType[[int], None]) -> object:
    return PipelineBuilder("p").stage(job)(1)


WAYS: dict[str, Callable[[Any], object]] = {
    "listed": lambda job: listed(job.call(1), job.call(2)),
    "template": template,
    "builder": built,
}


def send(order: int) -> None:
    pass


@pytest.mark.parametrize("way", WAYS)
def test_a_stage_warns_once_of_a_unique_key(way: str, caplog: pytest.LogCaptureFixture) -> None:
    job = App().job(name=f"send_{way}", unique=Unique())(send)
    WAYS[way](job.options(unique=None))
    assert caplog.messages == []
    for _ in range(2):
        WAYS[way](job)
    (message,) = caplog.messages
    assert f"job send_{way}: its unique key does not apply in a pipeline" in message


@pytest.mark.parametrize("options", [{}, {"unique": Unique(policy="debounce")}])
def test_a_build_warns_only_of_a_key_that_the_application_gave(options, tmp_path, caplog):
    app = App()
    catalog = Catalog(app)

    @app.build(blobs=tmp_path, name=f"index_{len(options)}", **options)
    def index(ctx, folder):
        return folder

    PipelineBuilder("p").stage(index)()
    pipeline_from({"name": "p", "stages": [{"name": "s", "jobs": [{"name": index.name}]}]}, catalog)
    assert len(caplog.messages) == len(catalog.warnings) == len(options)


def test_a_file_gets_the_warning_too() -> None:
    catalog = Catalog(app := App())
    app.job(name="send", unique=Unique())(send)
    jobs = [{"name": "send", "args": {"order": 1}}]
    pipeline_from({"name": "p", "stages": [{"name": "s", "jobs": jobs}]}, catalog)
    (warning,) = catalog.warnings
    assert "job send: its unique key does not apply" in warning
