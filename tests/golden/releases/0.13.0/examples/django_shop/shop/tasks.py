"""The shop's background tasks."""

from django.tasks import task

from coord.django import call_of, get_app, job_options
from coord.workers import Limit, PipelineBuilder, current_job
from shop.models import Order


@task
@job_options(max_attempts=5)
def ship(order):
    Order.objects.filter(id=order).update(state="shipped")


app = get_app()
app.declare_limit("customer.*", Limit(concurrency=2))


@task
def list_customers() -> list[str]:
    return ["acme", "zenith"]


@task
@job_options(name="remind", limits=["customer.{customer}"])
def remind(customer: str, days: int = 1) -> None:
    print("reminding", customer, "of the next", days, "days")
    if job := current_job():  # None if a test calls remind.call(...)
        job.progress(1, 1)


app.periodic("0 8 * * mon", call_of(remind, "acme", days=7))

night = PipelineBuilder("nightly")
customers = night.stage(list_customers)()
night.stage(remind)(customers.each())
app.periodic("0 3 * * *", night.build())
