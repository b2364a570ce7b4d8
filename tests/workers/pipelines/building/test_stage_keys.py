"""A stage's job waits for its function's unique key, and is never dropped as a duplicate."""

import asyncio

import pytest

from coord.errors import Misuse
from coord.workers import App, Context, Kit, Order, PipelineBuilder, Unique
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.headers import STAGE_KEY
from coord.workers.pipelines.building.pipeline_data import pipeline_as_data, pipeline_from

KEYS = {
    "template": Unique(key="{table}", policy="keep"),
    "arguments": Unique(),
    "debounce": Unique(key="{table}", policy="debounce"),
    "function": Unique(key=lambda table: table.upper()),
}


class Shop:
    def __init__(self, unique):
        self.app = App()
        self.builder = PipelineBuilder("nightly")
        self.concurrent = []
        running = []

        @self.app.job(unique=unique)
        async def rebuild(table: str) -> None:
            running.append(table)
            await asyncio.sleep(2)
            self.concurrent.append(len(running))
            running.pop()

        @self.app.job
        def choose() -> str:
            return "sales"

        self.rebuild = rebuild
        self.choose = choose

    def run(self, pipeline=None):
        """Start the pipeline while a job has the key; return the most calls at a time."""
        with Kit(self.app) as kit:
            self.rebuild.enqueue("sales")
            self.app.pipelines.start(pipeline or self.builder.build())
            kit.advance(minutes=1)
        assert len(self.concurrent) == 2
        return max(self.concurrent)


@pytest.mark.parametrize("key", KEYS)
def test_a_listed_job_waits(key):
    shop = Shop(KEYS[key])
    shop.builder.stage(shop.rebuild)("sales")
    assert shop.run() == 1


@pytest.mark.parametrize("key", ["template", "arguments", "debounce"])
def test_a_job_waits_whose_argument_comes_from_another_stage(key):
    shop = Shop(KEYS[key])
    shop.builder.stage(shop.rebuild)(shop.builder.stage(shop.choose)().result())
    assert shop.run() == 1


def test_a_key_that_no_worker_can_compute_is_refused():
    shop = Shop(KEYS["function"])
    with pytest.raises(Misuse, match=r"options\(unique=None\)"):
        shop.builder.stage(shop.rebuild)(shop.builder.stage(shop.choose)().result())


def test_a_job_with_another_key_does_not_wait():
    shop = Shop(KEYS["template"])
    shop.builder.stage(shop.rebuild)("stock")
    assert shop.run() == 2


@pytest.mark.parametrize("is_exported", [False, True])
def test_a_stage_can_ignore_the_key(is_exported):
    shop = Shop(KEYS["template"])
    shop.builder.stage(shop.rebuild.options(unique=None))("sales")
    pipeline = shop.builder.build()
    if is_exported:
        catalog = Catalog(shop.app)
        pipeline = pipeline_from(pipeline_as_data(pipeline, catalog), catalog)
    assert shop.run(pipeline) == 2


@pytest.mark.parametrize("key", ["template", "function"])
def test_a_job_from_a_file_waits(key):
    shop = Shop(KEYS[key])
    stages = [{"name": "s", "jobs": [{"name": "rebuild", "args": {"table": "sales"}}]}]
    assert shop.run(pipeline_from({"name": "p", "stages": stages}, Catalog(shop.app))) == 1


@pytest.mark.parametrize("is_spawned", [False, True])
def test_a_job_passes_its_key_on(is_spawned):
    app = App()
    pages = []

    @app.job(unique=Unique(key="{table}", policy="keep"))
    def copy(ctx: Context, table: str, page: int) -> None:
        pages.append(page)
        if page < 2:
            (ctx.spawn if is_spawned else app.enqueue)(copy.call(table, page + 1))

    builder = PipelineBuilder("nightly")
    builder.stage(copy)("sales", 1)
    with Kit(app) as kit:
        app.pipelines.start(builder.build())
        kit.advance(minutes=1)
    assert pages == [1, 2]


def test_the_stored_header_keeps_its_form():
    shop = Shop(KEYS["template"])
    shop.builder.stage(shop.rebuild)("sales")
    (call,) = shop.builder.build().stages[0].calls
    assert call.headers == {STAGE_KEY: "declared rebuild"}
    assert STAGE_KEY == "coord-stage-key"


def test_a_job_does_not_wait_for_a_holder_behind_it_with_the_same_order_key():
    app = App()
    builder = PipelineBuilder("nightly")
    calls = []

    @app.job(unique=Unique(key="{table}"), order=Order("{table}", on_dead="skip"))
    def rebuild(table: str, caller: str) -> None:
        calls.append(caller)

    builder.stage(rebuild)("sales", "stage")
    with Kit(app) as kit:
        app.jobs.pause("default")
        app.pipelines.start(builder.build())
        kit.run()
        rebuild.enqueue("sales", "program")
        app.jobs.resume("default")
        kit.advance(minutes=1)
    assert calls == ["stage", "program"]
