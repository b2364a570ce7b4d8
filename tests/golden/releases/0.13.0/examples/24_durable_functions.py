"""Ten durable functions: they survive crashes, sleep for days, wait for people and undo their work.

This program runs them in the test kit, whose virtual clock skips the waits. To use real workers:

    cd examples && coord worker start -A 24_durable_functions:app
"""

import asyncio
import logging
import tempfile
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path

from coord.workers import App, AsyncFlow, Done, Flow, JobFailed, Kit, NoRetry, Unique

app = App()


# --- the outside world: plain functions, which become steps ---------------------------------------


@dataclass
class Booking:
    """Something that was booked or paid."""

    id: str
    price: int


@dataclass
class Answer:
    """A language model's reply, or the tools that it wants to call first."""

    text: str = ""
    tools: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Month:
    """A month of a year."""

    year: int
    number: int

    @property
    def next(self) -> Month:
        """The following month."""
        return Month(self.year + self.number // 12, self.number % 12 + 1)

    @property
    def end(self) -> datetime:
        """The time at which the month ends."""
        return datetime(self.next.year, self.next.number, 1, tzinfo=UTC)


def tell(text: str) -> str:
    print(text)
    return text


def book(what: str, price: int) -> Booking:
    return Booking(tell(f"booked {what}").split()[-1], price)


class Declined(NoRetry):
    """The bank declined the card."""


def charge(who: object, amount: int) -> Booking:
    if amount > 500:
        raise Declined(f"the card of {who} is declined")
    return Booking(tell(f"charged {who}").split()[-1], amount)


def has_paid(user: int) -> bool:
    return False


def list_files(day: date) -> list[str]:
    return [f"{day}/{number}.csv" for number in range(100)]


def ask_carrier(state: str) -> str:
    return tell({"new": "shipped"}.get(state, "delivered"))


async def ask_model(talk: list[str]) -> Answer:
    return Answer(f"{len(talk) - 1} tools were used", [] if talk[1:] else ["search", "calculate"])


async def use_tool(name: str) -> str:
    return tell(f"used {name}")


def insert(path: Path, offset: int) -> int | None:
    """Insert the next lines of a file; return where they end, or None if there are none."""
    with path.open("rb") as file:
        file.seek(offset)
        if not (lines := file.readlines(1_000)):
            return None
        tell(f"inserted {len(lines)} lines")
        return file.tell()


# --- the functions --------------------------------------------------------------------------------


@app.job(unique=Unique(key="{order}", policy="keep"))
def fulfil(flow: Flow, order: int) -> str:
    """1. Payment, then shipping: a crash in between does not charge again."""
    payment = flow.step(charge, order, 40)
    return flow.step(tell, f"shipped {order}, paid by {payment.id}")


@app.job
def remind(flow: Flow, user: int) -> None:
    """2. A reminder after three days."""
    flow.sleep(days=3)
    if not flow.step(has_paid, user):
        flow.step(tell, f"reminded {user}")


@app.job
def pay_out(flow: Flow, claim: int) -> None:
    """3. Approval by a person. Without an answer, the job is dead after a week."""
    flow.step(tell, f"asked the boss about claim {claim}")
    if flow.wait("approved", bool, days=7):
        flow.step(tell, f"paid claim {claim}")


@app.job
def parse(file: str) -> int:
    return len(file)


@app.job
def nightly(flow: Flow, day: date) -> int:
    """4. Fan out: start one job per item, and collect the results."""
    handles = app.enqueue_many(parse.call(file) for file in flow.step(list_files, day))
    return sum(each.result() for each in app.results(handles) if each.error is None)


def poll(flow: Flow, state: str) -> str | Done[None]:
    flow.sleep(minutes=10)
    state = flow.step(ask_carrier, state)
    return Done(None) if state == "delivered" else state


@app.job
def follow(flow: Flow) -> None:
    """5. Poll another system until it has finished."""
    flow.repeat(poll, "new")


async def turn(flow: AsyncFlow, talk: list[str]) -> list[str] | Done[str]:
    answer = await flow.step(ask_model, talk)
    found = await asyncio.gather(*(flow.step(use_tool, each) for each in answer.tools))
    return [*talk, *found] if found else Done(answer.text)


@app.job
async def agent(flow: AsyncFlow, task: str) -> str:
    """6. An agent: a language model that calls several tools concurrently."""
    return await flow.repeat(turn, [task])


@app.job
def trip(flow: Flow, who: str) -> None:
    """7. A saga: if the card is declined, the earlier steps are undone."""
    flight = flow.step(book, "flight", 400)
    flow.undo(tell, f"cancelled {flight.id}")
    hotel = flow.step(book, "hotel", 300)
    flow.undo(tell, f"cancelled {hotel.id}")
    flow.step(charge, who, flight.price + hotel.price)


def load_part(flow: Flow, offset: int, path: Path) -> int | Done[None]:
    return flow.step(insert, path, offset) or Done(None)


@app.job
def load(flow: Flow, path: Path) -> None:
    """8. A long import that resumes."""
    flow.repeat(load_part, 0, path)


def bill_month(flow: Flow, month: Month, tenant: str) -> Month | Done[None]:
    flow.sleep_until(month.end)
    flow.step(tell, f"billed {tenant} for {month.year}-{month.number:02}")
    return month.next


@app.job(unique=Unique(key="{tenant}", policy="keep"))
def bill(flow: Flow, tenant: str, month: Month) -> None:
    """9. A function that never ends."""
    flow.repeat(bill_month, month, tenant)


async def buy(order: int) -> str:
    """10. A web request handler: a second click gets the same job."""
    return await (await fulfil.enqueue_async(order)).result(timeout=20)


async def click_twice() -> None:
    print(await asyncio.gather(buy(18), buy(18)))


def main() -> None:
    logging.disable()  # the worker would report the trip that fails
    with Kit(app) as kit, tempfile.TemporaryDirectory() as folder:
        fulfil.enqueue(17).result()

        remind.enqueue(5)
        kit.advance(days=3)

        claim = pay_out.enqueue(8)
        kit.advance(days=1)
        claim.signal("approved", True)
        claim.result()

        print("parsed", nightly.enqueue(date(2026, 1, 1)).result())

        follow.enqueue()
        kit.advance(minutes=20)

        print(agent.enqueue("plan a trip").result())

        try:
            trip.enqueue("ann").result()
        except JobFailed as error:
            print(str(error).rpartition(": ")[2])

        rows = Path(folder, "rows.csv")
        rows.write_text("a row of 20 letters\n" * 100)
        load.enqueue(rows).result()

        bill.enqueue("acme", Month(2026, 1))
        kit.advance(days=60)

        app.wait(click_twice())


if __name__ == "__main__":
    main()
