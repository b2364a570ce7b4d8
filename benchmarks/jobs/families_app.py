"""The jobs of `families`."""

from coord.workers import App, Context

app = App()


@app.job(queue="leaves")
async def leaf(number: int) -> None:
    """Do nothing."""


@app.job
async def spawn(ctx: Context, count: int) -> None:
    """Spawn some jobs."""
    ctx.spawn(leaf.call(number) for number in range(count))


@app.job
async def link(ctx: Context, left: int) -> None:
    """Spawn the next job of a chain, which ends with a leaf."""
    ctx.spawn(link.call(left - 1) if left else leaf.call(0))
