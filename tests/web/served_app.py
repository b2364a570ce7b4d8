"""A web application that has used its connection before any server forks."""

import os
from pathlib import Path

from fastapi import FastAPI
from flask import Flask

from coord.workers import App

jobs = App(space=f"{Path(os.environ['SCRATCH']).name}/")
note = jobs.job(name="note")(lambda: None)
note.options(queue="before").enqueue()
wsgi, asgi = Flask(__name__), FastAPI(lifespan=jobs.lifespan)


@wsgi.post("/")
def blocking() -> str:
    return note.enqueue().id


@asgi.post("/")
async def awaiting() -> str:
    return (await note.enqueue_async()).id
