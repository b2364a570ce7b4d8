"""Blocking faces are typed: an editor completes them, a type checker finds what is wrong."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.house.blocking_types import ROOT, STUBS, stub

PROGRAM = """
import coord
from coord.recipes import blocking
from coord.workers import App, AsyncFlow, Context, Flow, Kit

app = App()
client = coord.connect()
session = client.session()
reveal_type(blocking.Lock(client, "l").acquire(session).token)
reveal_type(blocking.Lock(client, "l").try_acquire(session))
reveal_type([leader.value for leader in blocking.Election(client, "e/").observe()])
reveal_type(blocking.Config(client, "c/").setting("rate", int, 1).value)
reveal_type(blocking.transact(client, lambda transaction: transaction.get("a")))
reveal_type(app.jobs.counts("mail"))
reveal_type(app.schedules.find("report").schedule)
reveal_type(app.pipelines.start)
reveal_type(app.gates.wait("release"))
reveal_type(app.limits.show("few").rule)
reveal_type(Kit(app).schedules.next("report"))
blocking.Lock(client, "l").aquire(session)

@app.job
def send(to: str) -> int:
    return len(to)

@app.job(queue="mail")
async def send_async(ctx: Context, to: str) -> int:
    reveal_type(await send_async(ctx, "ann"))
    return len(to)

reveal_type(send("ann"))
send(3)

def decide(flow: Flow) -> None:
    reveal_type(flow.wait("approved", bool, days=3))
    reveal_type(flow.wait("approved", bool, days=3, default=None))

async def decide_async(flow: AsyncFlow) -> None:
    reveal_type(await flow.wait("name", str, days=3, default=0))

reveal_type(send.enqueue("ann").status().state == "done")
"""
SEEN = [
    "int",
    "coord.recipes.blocking.Hold | None",
    "list[bytes]",
    "int",
    "bytes | None",
    "dict[coord.workers.jobs.states.State, int]",
    "coord.workers.schedules.schedule.Schedule",
    "def (pipeline: coord.workers.pipelines.spec.Pipeline, once: str =, *, "
    "due: datetime.date | None =, params: typing.Mapping[str, object] | None =) -> str",
    "coord.workers.gates.gate.GateState",
    "coord.workers.limits.rule.Limit | None",
    "tuple[int, ...]",
    "int",
    "int",
    "bool",
    "bool | None",
    "str | int",
    "bool",
]


@pytest.mark.parametrize("path", STUBS, ids=lambda path: path.parent.name)
def test_blocking_type_stubs_match_the_wrapped_classes(path: Path) -> None:
    assert path.read_text() == stub(path), "run `make api`"


def test_a_type_checker_knows_what_each_call_returns(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    # Not in this process: mypy raises the recursion limit, on which tests of deep input rely.
    command = [sys.executable, "-m", "mypy", str(program)]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    told = ended.stdout
    assert ended.stderr == ""
    assert re.findall(r'Revealed type is "(.*)"', told) == SEEN
    errors = [line for line in told.splitlines() if " error: " in line]
    assert len(errors) == 2
    assert 'has no attribute "aquire"' in errors[0]
    assert 'incompatible type "int"; expected "str"' in errors[1]
