"""A shop built with FastAPI and SQLAlchemy.

It needs coord's extra `opentelemetry` and the packages fastapi, uvicorn, sqlalchemy and
opentelemetry-sdk. Run each command in its own terminal, in this folder:

uvicorn shop:web
coord dev -A shop

An order is paid, approved if it is expensive, and shipped or refunded. test_shop.py tests each
outcome.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from html import escape
from pathlib import Path
from typing import Annotated
from urllib.parse import parse_qsl

import bank
from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import HTMLResponse, RedirectResponse
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from coord import Refused
from coord.integrations.opentelemetry import OpenTelemetry
from coord.workers import App, Flow, Outbox, Unique

APPROVE_ABOVE = 500_00  # cents

# Prints each span with its trace. A real shop would export them to its collector.
spans = ConsoleSpanExporter(
    formatter=lambda span: f"span {span.context.trace_id:032x} {span.name}\n"
)
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)

engine = create_engine(f"sqlite:///{Path(__file__).with_name('shop.db')}")
jobs = App(space="fastapi-shop/", hooks=[OpenTelemetry()])
outbox = Outbox(jobs, database=engine)


class Base(DeclarativeBase):
    """The tables of the shop."""


class Order(Base):
    """An order for one item."""

    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]
    state: Mapped[str] = mapped_column(default="ordered")


outbox.define_table(Base.metadata)


def set_state(order: int, state: str) -> None:
    with Session(engine) as session, session.begin():
        session.get_one(Order, order).state = state


def charge(flow: Flow, order: int, cents: int, card: str) -> str:
    return bank.charge(card, cents, reference=f"order-{order}", idempotency_key=flow.key)


def refund(order: int) -> None:
    payment = bank.find_payment(f"order-{order}")
    if payment is None:
        set_state(order, "cancelled")
        return
    # Not flow.key: this is both a step and an undo, and each of those has a key of its own.
    bank.refund(payment, idempotency_key=f"refund-{payment}")
    set_state(order, "refunded")


@jobs.job(
    unique=Unique(key="{order}", policy="keep"),  # lets a request find the job
    no_retry_for=[bank.Declined],  # but a declined card is tried once
)
def fulfil(flow: Flow, order: int, cents: int, card: str) -> None:
    flow.undo(refund, order)  # if somebody cancels the job
    try:
        flow.step(charge, flow, order, cents, card)
    except bank.Declined:
        flow.step(set_state, order, "declined")
        return
    if cents > APPROVE_ABOVE:
        flow.step(set_state, order, "waits for approval")
        if not flow.wait("approved", bool, days=3, default=False):
            flow.step(refund, order)
            return
    flow.step(set_state, order, "shipped")


@asynccontextmanager
async def lifespan(web: FastAPI) -> AsyncIterator[None]:
    Base.metadata.create_all(engine)
    async with jobs.lifespan():
        yield


async def ordered(request: Request) -> tuple[str, int, str]:
    """Return the item, its price in cents, and a placeholder for the provider's card token."""
    form = dict(parse_qsl((await request.body()).decode()))
    euros = form.get("euros", "5")
    if "item" not in form or not euros.isdecimal():
        raise HTTPException(422, "give an item, and whole euros")
    return form["item"], 100 * int(euros), form.get("card", "good")


web = FastAPI(lifespan=lifespan)


@web.get("/", response_class=HTMLResponse)
def orders() -> str:
    with Session(engine) as session:
        found = session.scalars(select(Order))
        rows = "".join(f'<li value="{o.id}">{escape(o.item)}: {o.state}' for o in found)
    fields = (
        '<label>Item <input name="item" required></label> '
        '<label>Euros <input name="euros" type="number" min="1" value="5"></label> '
        '<label>Card <select name="card"><option>good<option>expired</select></label>'
    )
    form = f'<form method="post">{fields} <button>Order</button></form>'
    return f"<!doctype html><title>Shop</title>{form}<ol>{rows}</ol>"


@web.post("/")
def order(form: Annotated[tuple[str, int, str], Depends(ordered)]) -> RedirectResponse:
    item, cents, card = form
    with trace.get_tracer("shop").start_as_current_span("order"), Session(engine) as session:
        made = Order(item=item)
        session.add(made)
        session.flush()  # assigns the order's ID
        outbox.add(session, fulfil.call(made.id, cents, card))  # both are stored, or neither
        session.commit()
    return RedirectResponse("/", 303)


@web.post("/orders/{order}/approval")
def approve(order: int, approved: bool) -> None:
    job = fulfil.find(order=order)
    if job is None:
        raise HTTPException(404)
    try:
        job.signal("approved", approved, idempotency_key=f"order-{order}")  # one per decision
    except Refused:
        raise HTTPException(409, "the order has ended") from None
