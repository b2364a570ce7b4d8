"""A repair does not take the results of one stage for those of the stage that has replaced it."""

import pytest

from coord.errors import Refused
from coord.workers import App, Kit, NoRetry, PipelineBuilder


class Shop:
    def __init__(self):
        self.app = App()
        self.published = []
        self.is_up = False
        self.app.job(name="gross")(lambda: 119)
        self.app.job(name="net")(lambda: 100)

        @self.app.job
        def publish(amount: int) -> None:
            if not self.is_up:
                raise NoRetry("rejected")
            self.published.append(amount)

    def release(self, function, stage):
        night = PipelineBuilder("nightly")
        amount = night.stage(self.app.job_type(function), name=stage)()
        night.stage(self.app.job_type("publish"))(amount.result())
        self.app.schedule("nightly", "0 3 * * *", night.build())


@pytest.fixture
def shop():
    shop = Shop()
    with Kit(shop.app, start="2026-03-02T00:00:00Z", check_failures=False) as shop.kit:
        shop.release("gross", "gross")
        shop.kit.advance(hours=9)
        shop.run = shop.app.schedules.runs("nightly")[-1].id
        yield shop


@pytest.mark.parametrize(
    ("choice", "amount"), [({"keep_replaced": True}, 119), ({"stage": "net", "again": True}, 100)]
)
def test_a_person_chooses_to_keep_or_to_rerun_it(shop, choice, amount):
    shop.release("net", "net")
    shop.is_up = True
    with pytest.raises(Refused, match=r"--keep-replaced.*--stage net --again"):
        shop.app.pipelines.retry(shop.run)
    with pytest.raises(Refused, match="--keep-replaced"):
        shop.app.schedules.run("nightly", due="2026-03-02")
    shop.app.pipelines.retry(shop.run, **choice)
    shop.kit.run()
    assert shop.published == [amount]


def test_the_choice_to_keep_it_holds_for_later_repairs(shop):
    shop.release("net", "net")
    shop.app.pipelines.retry(shop.run, keep_replaced=True)
    shop.kit.run()
    shop.is_up = True
    shop.release("net", "amount")
    shop.app.pipelines.retry(shop.run)
    shop.kit.run()
    assert shop.published == [119]


@pytest.mark.parametrize(("function", "stage"), [("gross", "amount"), ("net", "gross")])
def test_a_stage_that_keeps_its_name_or_its_function_is_the_same(shop, function, stage):
    shop.release(function, stage)
    shop.is_up = True
    shop.app.pipelines.retry(shop.run)
    shop.kit.run()
    assert shop.published == [119]
