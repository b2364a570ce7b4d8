"""A shop on FastAPI and SQLAlchemy. In this folder, each in a terminal of its own.

uvicorn shop:web
coord worker start -A shop:jobs
"""

from contextlib import asynccontextmanager
from html import escape
from pathlib import Path
from typing import Annotated
from urllib.parse import parse_qs

from fastapi import Depends, FastAPI, Request
from fastapi.responses import HTMLResponse, RedirectResponse
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from coord.integrations.opentelemetry import OpenTelemetry
from coord.workers import App, Outbox, Relay

# Prints each span with its trace. A real shop would export them to its collector.
spans = ConsoleSpanExporter(
    formatter=lambda span: f"span {span.context.trace_id:032x} {span.name}\n"
)
trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(spans))

engine = create_engine(f"sqlite:///{Path(__file__).with_name('shop.db')}")
jobs = App(strict=True, space="fastapi-shop/", hooks=[OpenTelemetry()])
outbox = Outbox(jobs)
relay = Relay(outbox, engine)


class Base(DeclarativeBase):
    """The tables of the shop."""


class Order(Base):
    """One item that somebody wants."""

    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]
    state: Mapped[str] = mapped_column(default="ordered")


@jobs.job
def ship(order: int) -> None:
    with Session(engine) as session, session.begin():
        session.get_one(Order, order).state = "shipped"


@asynccontextmanager
async def lifespan(web: FastAPI):
    Base.metadata.create_all(engine)
    relay.create_table()
    async with jobs.lifespan():
        with relay:
            yield


async def ordered_item(request: Request) -> str:
    return parse_qs((await request.body()).decode())["item"][0]


web = FastAPI(lifespan=lifespan)


@web.get("/", response_class=HTMLResponse)
def orders() -> str:
    with Session(engine) as session:
        rows = "".join(f"<li>{escape(o.item)}: {o.state}" for o in session.scalars(select(Order)))
    field = '<label>Item <input name="item" required></label>'
    form = f'<form method="post">{field} <button>Order</button></form>'
    return f"<!doctype html><title>Shop</title>{form}<ul>{rows}</ul>"


@web.post("/")
def order(item: Annotated[str, Depends(ordered_item)]) -> RedirectResponse:
    with trace.get_tracer("shop").start_as_current_span("order"), Session(engine) as session:
        made = Order(item=item)
        session.add(made)
        session.flush()  # which gives it its id
        outbox.add(session, ship.call(made.id))  # both are stored, or neither
        session.commit()
    relay.wake()
    return RedirectResponse("/", 303)
