"""The source files of the sites of `footprint`. SYSTEM in the environment selects their library."""

_SERVICE = """
from fastapi import FastAPI
from sqlalchemy import create_engine, text

engine = create_engine("sqlite:///shop.db", connect_args={"timeout": 60})
web = FastAPI()

async def query(number: int) -> int:
    with engine.connect() as database:
        return database.scalar(text("select 1")) + number

async def mark_done() -> None:
    with open("done", "a") as done:
        done.write(".")
"""
_SERVICE_ON_COORD = """
import os, time
from sqlalchemy import MetaData
from coord.workers import App, AsyncFlow, Limit, Outbox
from service import engine, mark_done, query, web

jobs = App()
outbox = Outbox(jobs, database=engine)
tables = MetaData()
outbox.define_table(tables)
tables.create_all(engine)
jobs.declare_limit("provider", Limit(concurrency=12))

@jobs.job(limits=["provider"])
async def review(flow: AsyncFlow, number: int) -> None:
    await flow.step(query, number)
    await flow.step(mark_done)

@web.get("/review/{number}")
def start_review(number: int) -> None:
    with engine.begin() as database:
        outbox.add(database, review.call(number))

if os.environ.get("HAS_PLAIN_JOB"):
    @jobs.job
    def hold_process(count: int) -> None:
        with open("begun", "a") as begun:
            begun.write(".")
        while os.path.getsize("begun") < count:
            time.sleep(0.01)
"""
# Not in the web server, which would then differ from that of `async` by its client of the cluster.
BURST_PROGRAM = """
import sys
from service_on_coord import hold_process, jobs

count = int(sys.argv[1])
jobs.enqueue_many([hold_process.call(count)] * count)
open("burst", "w").close()
"""
_SERVICE_ON_DBOS = """
import os, threading
from dbos import DBOS
import service
from service import web

DBOS(config={"name": "shop", "system_database_url": os.environ["STORE"]})
query = DBOS.step()(service.query)
mark_done = DBOS.step()(service.mark_done)

@DBOS.workflow()
async def review(number: int) -> None:
    await query(number)
    await mark_done()

@web.get("/review/{number}")
async def start_review(number: int) -> None:
    await DBOS.start_workflow_async(review, number)

launch = threading.Thread(target=DBOS.launch)  # outside the event loop of uvicorn
launch.start()
launch.join()
"""
_CELERY_APP = """
import os
from celery import Celery

app = Celery(broker=os.environ["STORE"])
app.autodiscover_tasks()
"""
_PLAIN_JOBS = """
import os

if os.environ["SYSTEM"] == "coord":
    from coord.workers import App
    app = App()
    task = app.job
else:
    from celery_app import app
    task = app.task

@task
def mail():
    with open("done", "a") as done:
        done.write(".")
"""
_DJANGO_SETTINGS = """
import os

SECRET_KEY = "benchmark"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db",
                         "OPTIONS": {"transaction_mode": "IMMEDIATE"}}}
if os.environ["SYSTEM"] == "coord":
    INSTALLED_APPS += ["coord.django"]
    TASKS = {"default": {"BACKEND": "coord.django.Backend", "OPTIONS": {"strict": True}}}
"""
_DJANGO_TASKS = """
import os
from django.contrib.auth.models import User

if os.environ["SYSTEM"] == "coord":
    from django.tasks import task
else:
    from celery_app import app
    task = app.task

@task()
def mail():
    User.objects.count()
    with open("done", "a") as done:
        done.write(".")
"""
FILES = {
    "service.py": _SERVICE,
    "service_on_coord.py": _SERVICE_ON_COORD,
    "service_on_dbos.py": _SERVICE_ON_DBOS,
    "celery_app.py": _CELERY_APP,
    "plain.py": _PLAIN_JOBS,
    "settings.py": _DJANGO_SETTINGS,
    "shop/__init__.py": "",
    "shop/tasks.py": _DJANGO_TASKS,
    "done": "",
    "begun": "",
}
