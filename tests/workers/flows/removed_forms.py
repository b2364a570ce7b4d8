"""Durable functions in forms that 0.11.0 had, each with the edit that the upgrade notes describe.

Run as a script with the checkout of 0.11.0 in PYTHONPATH, it prints `journals-0.11-forms.json`.
"""

import json
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from coord.workers import App, Kit
from tests.workers.flows.releases import Releases

STEPS = """
from dataclasses import dataclass
@dataclass
class Page:
    number: int
def bill(month): return did(f'bill {month}')
def fee(month): return did(f'fee {month}')
def fetch(number): did(f'fetch {number}'); return Page(number)
def months(flow, month):
    if month >= 4: return Done(month)
    flow.step(bill, month); flow.wait('go')
    return month + 1
async def pages(flow, page):
    if page.number >= 4: return Done(page.number)
    await flow.step(bill, page.number); await flow.wait('go')
    return Page(page.number + 1)
def years(flow, year):
    if year >= 2: return Done()
    flow.step(fee, year); flow.repeat(months, 2 * year)
    return year + 1
"""


class Case(NamedTuple):
    """0.11.0 deploys the bodies `old` in turn, and sends one signal "go" after each."""

    old: list[str]
    new: str
    effects: str
    is_lenient: bool = False


MONTHLY = "for month in range(4):\n  {}\n  flow.step(bill, month); flow.wait('go')"
UNMARKED = MONTHLY.format("flow.step(fee, month)")
LOOP = "for month in flow.loop(range(4)): flow.step(bill, month); flow.wait('go')"
BILLS = "bill 0, bill 1, bill 2, bill 3"
FEES = "bill 0, bill 1, fee 0, fee 1, fee 2, bill 2, fee 3, bill 3"
WAITS = "\nflow.wait('go'); flow.wait('go'); flow.wait('go'); flow.step(bill, 9)"

CASES = {
    "added": Case(
        [MONTHLY.format("pass"), MONTHLY.format("with flow.added(): flow.step(fee, month)")],
        UNMARKED,
        FEES,
    ),
    "added, in a wait": Case(
        [
            f"flow.step(bill, 0){WAITS}",
            f"with flow.added(): flow.step(fee, 0); flow.sleep(hours=1)\nflow.step(bill, 0){WAITS}",
        ],
        f"flow.step(fee, 0); flow.sleep(hours=1)\nflow.step(bill, 0){WAITS}",
        "bill 0, fee 0, bill 9",
    ),
    "added, not caught up": Case([MONTHLY.format("pass")], UNMARKED, FEES),
    "saved": Case(
        2 * ["""
            month = flow.saved(0)
            while month < 4:
                flow.step(bill, month); flow.wait('go')
                month = flow.save(month + 1)
        """],
        "flow.repeat(months, 0)",
        BILLS,
    ),
    "saved, an object": Case(
        2 * ["""
            page = await flow.saved(Page(0))
            while page.number < 4:
                await flow.step(bill, page.number); await flow.wait('go')
                page = await flow.save(Page(page.number + 1))
        """],
        "await flow.repeat(pages, Page(0))",
        BILLS,
    ),
    "saved, nested": Case(
        5 * ["""
            year = flow.saved(0)
            while year < 2:
                flow.step(fee, year)
                month = flow.saved(2 * year)
                while month < 4:
                    flow.step(bill, month); flow.wait('go')
                    month = flow.save(month + 1)
                year = flow.save(year + 1)
        """],
        "flow.repeat(years, 0)",
        f"fee 0, {BILLS}, fee 1, bill 2, bill 3",
    ),
    "saved, finished": Case(
        [f"""
month = flow.saved(0)
while month < 2: flow.step(bill, month); month = flow.save(month + 1)
flow.step(fee, month){WAITS}"""],
        f"""
def each(flow, month):
    if month >= 2: return Done(month)
    flow.step(bill, month)
    return month + 1
flow.step(fee, flow.repeat(each, 0)){WAITS}""",
        "bill 0, bill 1, fee 2, bill 9",
    ),
    "saved, as a status": Case(
        [f"flow.saved('new'); flow.step(bill, 0)\nflow.save('paid'){WAITS}"],
        "flow.repeat(lambda flow, state: Done(), None); flow.step(bill, 0)\n"
        f"flow.set_state('status', 'paid'){WAITS}",
        "bill 0, bill 9",
    ),
    "lenient": Case([MONTHLY.format("pass"), UNMARKED], UNMARKED, FEES, is_lenient=True),
    "lenient, a deleted call": Case(
        [f"flow.step(fee, 0); flow.step(bill, 0){WAITS}", f"flow.step(bill, 0){WAITS}"],
        f"flow.removed('fee'); flow.step(bill, 0){WAITS}",
        "fee 0, bill 0, bill 9",
        is_lenient=True,
    ),
    "lenient, a plain result": Case(
        [f"flow.step(bill, flow.step(fetch, 1)['number']){WAITS}"],
        f"flow.step(bill, flow.step(fetch, 1)['number']){WAITS}",
        "fetch 1, bill 1, bill 9",
        is_lenient=True,
    ),
    "loop": Case(2 * [LOOP], LOOP, BILLS),
    "repeat": Case(2 * ["flow.repeat(months, 0)"], "flow.repeat(months, 0)", BILLS),
}  # fmt: skip


def _record(case: Case) -> dict[str, object]:
    app = App()
    with Kit(app, check_flows=False) as kit, tempfile.TemporaryDirectory() as folder:
        releases = Releases(app, kit, Path(folder))
        for body in case.old:
            releases.deploy(body, STEPS, lenient=case.is_lenient)
            releases.go()
        assert not releases.suspension
        stored = kit.client.get("coord/", prefix=True)
        return {
            "id": releases.handle.id,
            "revision": stored.revision,
            "keys": {kv.key.decode(): kv.value.hex() for kv in stored.kvs if not kv.lease},
            "effects": releases.effects,
        }


if __name__ == "__main__":
    recorded = {name: _record(case) for name, case in CASES.items()}
    sys.stdout.write(json.dumps(recorded, indent=1) + "\n")
