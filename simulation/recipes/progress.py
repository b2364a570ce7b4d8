"""Programs that report the progress of their tasks, and others that observe all tasks.

The last report of a task must arrive, even if earlier ones were skipped. An observer must see what
the log has at the observer's revision.
"""

import asyncio

import msgspec

from coord.errors import CoordError
from coord.recipes.parts.waits import while_kept
from coord.recipes.progress import Board, Progress, Reporter
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import ProgressSample
from simulation.recipes.key_history import state_at, states

PREFIX = b"tasks/"
_STEPS = 20
_REPORTERS = "reporters"


async def report(actor: Actor) -> None:
    """Repeatedly start a task and report its progress."""
    with actor.at_work(_REPORTERS):
        while not actor.is_over():
            try:
                await request_with_cancellations(actor, lambda: _report(actor))
            except CoordError as error:
                actor.failed(error)
            await actor.think()


async def _report(actor: Actor) -> None:
    task = f"{actor.name}/{actor.rng.randrange(1 << 30)}"
    async with (
        actor.client.session(ttl=actor.ttl_ms / 1000) as session,
        Reporter(actor.client, session, PREFIX, by=actor.name) as reporter,
        Board(actor.client, PREFIX) as board,
    ):
        for done in range(1, _STEPS + 1):
            reporter.report(task, done, _STEPS)
            reporter.report(f"{task}/part", done)
            if actor.rng.random() < 0.3:
                await actor.think(0.5)
        reporter.clear(f"{task}/part")
        while not _has_arrived(board, task):
            await while_kept(session, board.change())
        actor.count("last reports that arrived")


def _has_arrived(board: Board, task: str) -> bool:
    tasks = board.tasks
    return task in tasks and tasks[task].done == _STEPS and f"{task}/part" not in tasks


async def look(actor: Actor) -> None:
    """Record samples of all tasks' progress until the last reporter has ended."""
    ended = False
    while not ended:
        try:
            ended = await request_with_cancellations(actor, lambda: _observe_board(actor))
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _observe_board(actor: Actor) -> bool:
    run_over = asyncio.ensure_future(actor.until(lambda: _is_over(actor)))
    try:
        async with Board(actor.client, PREFIX) as board:
            while not (run_over.done() and not board.tasks):
                actor.journal.glances.append(ProgressSample(board.revision, board.tasks))
                change = asyncio.ensure_future(board.change())
                try:
                    await asyncio.wait(
                        (change,) if run_over.done() else (change, run_over),
                        return_when=asyncio.FIRST_COMPLETED,
                    )
                    if change.done():
                        change.result()
                finally:
                    change.cancel()
                    await asyncio.gather(change, return_exceptions=True)
        return True
    finally:
        run_over.cancel()


def _is_over(actor: Actor) -> bool:
    return actor.is_over() and not actor.journal.at_work[_REPORTERS]


def check_reports(told: Observations) -> dict[str, int]:
    """Check what the observers saw."""
    true_states = states(told.events, PREFIX)
    for sample in told.journal.glances:
        expected = {
            key.removeprefix(PREFIX).decode(): msgspec.json.decode(kv.value, type=Progress)
            for key, kv in state_at(true_states, sample.revision).items()
        }
        if sample.tasks != expected:
            raise Violation(f"tasks: {sample}, but the log has {expected}")
    return {
        "reports of tasks": len(true_states) - 1,
        "tasks looked at": len(told.journal.glances),
    }
