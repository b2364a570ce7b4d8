"""The application of the people in test_daily_tasks.py and test_outage_tasks.py."""

import asyncio

from coord.workers import App, Context, Flow

APP = f"{__name__}:app"
app = App()


@app.job(name="push", queue="push")
async def push(text: str) -> str:
    return text


@app.job(name="receipt", queue="ops", max_attempts=1)
async def receipt(customer: str) -> None:
    raise KeyError("currency")


@app.job(name="import_prices", queue="ops", max_attempts=2)
def import_prices(ctx: Context, rows: int) -> None:
    for row in range(1, rows + 1):
        price = "n/a" if row == rows // 2 else "3.90"
        try:
            print(f"row {row}: price {float(price):.2f}")  # noqa: T201
        except ValueError:
            ctx.log.exception("row %s was rejected", row)
    print("upload 10%\rupload 100%")  # noqa: T201
    raise RuntimeError("1 row of the supplier's file is invalid")


@app.job(name="hang", queue="ops")
async def hang() -> None:
    await asyncio.Event().wait()


@app.job(name="flaky_push", queue="push", max_attempts=5)
async def flaky_push(text: str) -> str:
    if "closed" in text:
        raise ConnectionError("the provider answered 503")
    return text


@app.job(name="refund", queue="ops")
def refund(flow: Flow, order: int) -> str:
    return "refunded" if flow.wait("approved", bool) else "declined"
