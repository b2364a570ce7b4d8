"""The functions that order.ts calls."""

from coord.workers import App, Flow

app = App()


@app.job(name="total")
def total(cents: tuple[int, ...] = ()) -> int:
    """Add up the prices of an order."""
    return sum(cents)


@app.job(name="fulfil")
def fulfil(flow: Flow, order: int) -> str:
    """Ship an order once it is paid."""
    return f"order {order} shipped for {flow.wait('paid', int)} cents"
