"""No step of a durable function commits what a failed one has left in Flask's session."""

import asyncio
from types import SimpleNamespace

import flask
import pytest
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, scoped_session, sessionmaker

from coord.integrations.flask import init_app
from coord.workers import App, AsyncFlow, Flow, Kit, NoRetry


class Base(DeclarativeBase):  # type: ignore[misc, unused-ignore]
    pass


class Entry(Base):
    __tablename__ = "entries"
    text: Mapped[str] = mapped_column(primary_key=True)


class Full(NoRetry):
    pass


# As in Flask-SQLAlchemy, each application context has a session.
session = scoped_session(sessionmaker(), lambda: id(flask.g._get_current_object()))
web, jobs = flask.Flask("hotel"), App()
web.extensions["sqlalchemy"] = SimpleNamespace(session=session)
web.teardown_appcontext(lambda _: session.remove())
init_app(jobs, web)


def book():
    session.add(Entry(text="booked"))
    raise Full


def decline():
    session.add(Entry(text=f"declined {flask.g.guest}"))
    session.commit()


@jobs.job
def catching(flow: Flow):
    flask.g.guest = "ann"
    try:
        flow.step(book)
    except Full:
        flow.step(decline)


@jobs.job(undo_for=[Full])
def undoing(flow: Flow):
    flask.g.guest = "ann"
    flow.undo(decline)
    flow.step(book)


@jobs.job
async def overlapping(flow: AsyncFlow):
    flask.g.guest = "ann"
    added, committed = asyncio.Event(), asyncio.Event()

    async def failing():
        session.add(Entry(text="booked"))
        added.set()
        await committed.wait()
        raise Full

    async def committing():
        await added.wait()
        decline()
        committed.set()

    await asyncio.gather(flow.step(failing), flow.step(committing), return_exceptions=True)


@pytest.fixture(autouse=True)
def database():
    engine = create_engine("sqlite://")
    Base.metadata.create_all(engine)
    session.session_factory.configure(bind=engine)
    yield
    engine.dispose()


@pytest.mark.parametrize("name", ["catching", "undoing", "overlapping"])
def test_the_rows_of_a_failed_step_are_not_stored(name):
    with Kit(jobs) as kit:
        globals()[name].enqueue()
        kit.run()
    with web.app_context():
        assert list(session.scalars(select(Entry.text))) == ["declined ann"]


@jobs.job
async def renaming(flow: AsyncFlow):
    session.add(entry := Entry(text="first"))

    async def rename(text):
        entry.text = text
        session.commit()

    await flow.step(rename, "second")
    await flow.step(rename, "third")


def test_steps_that_follow_each_other_commit_the_rows_of_their_function():
    with Kit(jobs) as kit:
        renaming.enqueue()
        kit.run()
    with web.app_context():
        assert list(session.scalars(select(Entry.text))) == ["third"]
