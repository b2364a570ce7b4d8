"""Takes screenshots of the console with the sample shop: desktop and phone, light and dark.

python -m tests.workers.console.gallery build/gallery
python -m tests.workers.console.gallery build/gallery --pages overview jobs --looks phone-dark
"""

import argparse
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.testing.local_cluster import started_cluster
from tests.workers.console import shop_runs
from tests.workers.console.chromium import Page, chromium
from tests.workers.console.served import Served
from tests.workers.console.shop import opened_shop, paths, running_worker
from tests.workers.console.shop_coordination import fill_coordination

SIZES = {"desktop": (1440, 900), "phone": (390, 844)}
LOOKS = [f"{size}-{scheme}" for size in SIZES for scheme in ("light", "dark")]


@contextmanager
def shop_in_browser() -> Iterator[tuple[Page, Served]]:
    """Run the shop on three members, and open its overview once the worker is busy."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-") as scratch,
        started_cluster(Path(scratch), nodes=3) as cluster,
        opened_shop(cluster.endpoints, Path(scratch)) as served,
        chromium(Path(scratch)) as page,
    ):
        served.do(fill_coordination)
        page.open(served.address)
        page.wait_for(".hour", "3 dead")
        page.wait_for("#main", "customers of November")
        yield page, served


def addresses(served: Served) -> Iterator[tuple[str, str]]:
    """Yield the name and URL of each page. Runs are added only for the last pages."""
    for name, path in paths(served).items():
        yield name, f"{served.address}/{path}"
    with running_worker(served.endpoints, "shop/", shop_runs.APP, shop_runs.QUEUE):
        for name, path in shop_runs.fill_runs(served).items():
            yield name, f"{served.address}/{path}"
            if name == "durable":
                yield "step", f"{served.address}/{path}#step"
        yield "question", f"{served.address}/schedules/push-offer#question"
        yield "log-in", f"{served.address}/gates#log-in"


def _reach(page: Page, state: str) -> None:
    """Bring an open page into a state that has no URL."""
    if state == "step":
        page.click(".lane", "charge_card")
        page.wait_for(".details pre", "charging")
    elif state == "question":
        page.choose("[name=time]", "17:00")
        page.type("[name='args.discount_percent']", "25")
        page.click("form button", "Save")
        page.wait_for("dialog")
    elif state == "log-in":  # the shop has no users, so its refusal is made up
        answer = "new Response('{}', {status: 401, headers: {'x-coord-console': '1'}})"
        page.run(f"window.fetch = async () => {answer}")
        page.run("dispatchEvent(new Event('popstate'))")
        page.wait_for(".log-in")


def visit(page: Page, address: str, looks: list[str]) -> Iterator[str]:
    """Open a page, and yield each look while the page has it."""
    address, _, state = address.partition("#")
    page.open(address)
    page.wait_for("#main h1")
    page.wait_for("#live", "as of" if "/search?" in address else "live")
    _reach(page, state)
    page.run("scrollTo(0, 0)")
    for look in looks:
        size, scheme = look.split("-")
        page.emulate(*SIZES[size])
        page.prefer(scheme)
        yield look


def main() -> None:
    """Write PAGE-LOOK.png for each page and look."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--pages", nargs="+", help="such as overview; all by default")
    parser.add_argument("--looks", nargs="+", choices=LOOKS, default=LOOKS)
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    with shop_in_browser() as (page, served):
        chosen = (
            each for each in addresses(served) if not options.pages or each[0] in options.pages
        )
        for name, address in chosen:
            for look in visit(page, address, options.looks):
                page.whole_picture(options.folder / f"{name}-{look}.png")


if __name__ == "__main__":
    main()
