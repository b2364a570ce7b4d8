"""The jobs of overload.py."""

from coord.workers import App, Flow

app = App()


@app.job
def measure(text: str) -> int:
    """Return the length of a text."""
    return len(text)


@app.job(queue="features", order="split")
def split(count: int) -> list[str]:
    """Return some texts; jobs with an order key need the steward."""
    return ["text"] * count


@app.job(queue="features")
def durable(flow: Flow, text: str) -> int:
    """Record a step, sleep, and wait for children."""
    length = flow.step(len, text)
    flow.sleep(0.1)
    return length + sum(
        each.result()
        for each in flow.fan_out([measure.options(queue="features").call(text)] * 2, concurrency=1)
    )
