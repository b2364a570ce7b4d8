"""A job with a large result that cannot be compressed much, and that can be computed again."""

from random import Random

from coord.workers import App

PAGE_BYTES = 100_000

app = App(strict=True)


def page_of(number: int) -> str:
    """Return the text that belongs to a number."""
    return Random(number).randbytes(PAGE_BYTES // 2).hex()


@app.job
def fetch(number: int) -> str:
    """Return a page."""
    return page_of(number)
