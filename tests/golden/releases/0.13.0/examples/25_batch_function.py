"""A batch function: one call processes many jobs, and each job gets its own outcome."""

import logging
from dataclasses import dataclass
from datetime import timedelta

from coord.workers import App, JobFailed, Kit, NoRetry

app = App()


@dataclass
class Page:
    """The arguments of one job."""

    url: str
    text: str


@app.batch(Page, size=100, wait=timedelta(seconds=2))
def index(pages: list[Page]) -> list[int | Exception]:
    print("a call of", len(pages))
    return [len(page.text.split()) or NoRetry(f"{page.url} is empty") for page in pages]


def main() -> None:
    logging.getLogger("workers").setLevel(logging.CRITICAL)  # hide the intentional failures
    with Kit(app) as kit:
        handles = [index.enqueue(f"/page/{n}", "word " * n) for n in range(230)]
        kit.run()
        print("two seconds pass")
        kit.advance(seconds=2)
        print("words of the last page:", handles[-1].result())
        try:
            handles[0].result()
        except JobFailed as failure:
            print(failure.ending.state.value, failure.ending.cause)


if __name__ == "__main__":
    main()
