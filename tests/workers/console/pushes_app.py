"""An application that sends pushes, for tests of the console's forms."""

import asyncio
import enum
from typing import Annotated

import msgspec

from coord.workers import App

APP = f"{__name__}:app"
app = App()


class Urgency(enum.IntEnum):
    QUIET = 1
    LOUD = 2


class Coupon(msgspec.Struct):
    """What the customer gets."""

    code: Annotated[str, msgspec.Meta(max_length=8)]
    percent: Annotated[int, msgspec.Meta(ge=1, le=100)] = 10


@app.job(name="push", queue="push")
async def push(
    text: str,
    audience: str = "all-customers",
    urgency: Urgency = Urgency.QUIET,
    coupon: Coupon | None = None,
    api_key: str = "not-for-viewers",
) -> str:
    """Send a message to the phones of customers.

    Args:
        text: What the phone shows.
    """
    return f"{text} to {audience}"


@app.job(name="reward", queue="push")
async def reward(coupon: Coupon) -> str:
    return coupon.code


@app.job(name="export", queue="push")
async def export() -> None:
    print("row 1 is exported")  # noqa: T201
    await asyncio.Event().wait()


@app.job(name="step", queue="push", max_attempts=1)
async def step(table: str) -> None:
    if table == "broken":
        raise ValueError("the column price is missing")
    if table == "slow":
        await asyncio.Event().wait()
