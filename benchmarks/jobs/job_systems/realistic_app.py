"""The jobs of `coord_app` in a usual application: 300 loggers, Pydantic arguments and a hook."""

import logging

import pydantic

from benchmarks.jobs.job_cpu_app import Around
from benchmarks.jobs.job_systems import small_jobs
from coord.workers import App

app = App(hooks=[Around()])
LOGGERS = [logging.getLogger(f"library{number % 20}.module{number}") for number in range(300)]


class Order(pydantic.BaseModel):
    number: int
    customer: str
    items: list[str]


def argument(number: int) -> Order:
    return Order(number=number, customer="ann", items=["tea", "cups"])


@app.job(name="noop", result_ttl=3600)
def noop(order: Order) -> int:
    return small_jobs.noop(order.number)


@app.job(name="small_io", result_ttl=3600)
def small_io(order: Order) -> int:
    return small_jobs.small_io(order.number)
