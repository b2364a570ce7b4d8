"""Tasks of all kinds."""

import functools
import os
import sys
import threading
import time

from asgiref.sync import sync_to_async
from django.contrib.auth.models import User  # which fails before Django is set up
from django.db import connection

from coord.django import get_app, job_options, periodic
from coord.django.framework import MAIN
from coord.workers import AsyncFlow, Backoff, Flow, NoRetry, Unique, current_job

task = MAIN.root.task
ran = []


class OutOfStock(Exception):
    pass


@task
def echo(*args, **kwargs):
    ran.append(args)
    return args, kwargs


@task(queue_name="mail", priority=40)
async def echo_async(value):
    return value


@task
def fail(how):
    if how == "result":
        return {User}
    raise {"own": OutOfStock("a\nb"), "exit": SystemExit(3), "interrupt": KeyboardInterrupt()}[how]


@task(takes_context=True)
@job_options(
    max_attempts=3, backoff=Backoff(base=0.001), unique=Unique(), limits="order.{kwargs[order]}"
)
def shaky(context, order):
    if context.attempt < 3:
        raise ValueError(context.attempt)
    return context.task_result.id, len(context.task_result.errors)


def with_tenant(function):
    @functools.wraps(function)
    def call(*args, tenant):
        return function(tenant, *args)

    return call


@task
@with_tenant
def for_tenant(name, times):
    return name * times


@task
def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    return len(connection.queries)


@task
async def query_async():
    return await sync_to_async(query.func)()


@task
@job_options(max_attempts=3, backoff=Backoff(base=0.001), no_retry_for=[OutOfStock])
def reserve():
    current_job().progress(1, 2)
    raise OutOfStock if current_job().attempt == 2 else OSError


# Six months away, so that it never becomes due while a test runs on the real clock.
FAR_MONTH = (time.gmtime().tm_mon + 5) % 12 + 1


@periodic(f"0 3 1 {FAR_MONTH} *", args=["yearly"])
@task(takes_context=True)
def own_id(context, text=""):
    ran.append(text)
    return context.task_result.id


@task
def newsletter():
    with open("sent", "a") as file:
        file.write(f"{os.environ['PYTHONPATH']} {sys.prepared_by_manage}\n")
    threading.Event().wait()


@task
@job_options(unique=Unique(key="price", policy="debounce"))
def publish(price):
    with open("published", "a") as file:
        file.write(f"{price} ")


query_in_thread = get_app().job(name="query_in_thread", run_in="thread", max_attempts=1)(query.func)


@get_app().job(name="query_in_step")
async def query_in_step(flow: AsyncFlow):
    return await flow.step(query.func)


@get_app().job(name="refunded_order")
def refunded_order(flow: Flow):
    flow.undo(ran.append, "refund")
    raise NoRetry("no such address")
