"""The scenario for durable functions: steps in tasks, signals, children, positions and undos."""

import asyncio
import itertools
from collections import Counter

from coord.errors import Refused
from coord.workers.app.app import App
from coord.workers.child.job_functions import Functions
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.flows.repeat import Done
from coord.workers.jobs.job import Backoff, Job, plain_result
from coord.workers.jobs.states import State
from coord.workers.testing.kit_functions import KitFunctions
from simulation.cluster.violation import Violation
from simulation.jobs.checks import verify_history
from simulation.jobs.flow_rules import FlowRules
from simulation.jobs.functions import CHILD
from simulation.jobs.play import FUNCTION, QUEUES, PlannedJob, Play
from simulation.jobs.producers import attempt, known_ids
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor, Program
from simulation.recipes.hold_checks import Observations

_BACKOFF = Backoff(base_ms=20, max_ms=150)


def _draw_request(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    job = Job(
        FUNCTION,
        {"body": body},
        created_unix_ms=now_unix_ms,
        attempts_max=actor.rng.choice((2, 5)),
        backoff=_BACKOFF,
        result_ttl_ms=actor.rng.choice((0, 1_500, 1_500)),
    )
    return PlannedJob(actor.rng.choice(QUEUES), job)


def _functions(actor: Actor) -> Functions:  # noqa: C901 - it declares several functions
    """Return the application of one worker; each run of a step has a result of its own."""
    app = App(timer=LoopTimer())
    rng = actor.rng

    async def act(what: str) -> str:
        actor.count("steps started")
        await actor.think(0.2)
        if rng.random() < 0.1:
            raise ValueError("on purpose")
        return f"{what} {rng.getrandbits(48)}"

    async def chain(flow: AsyncFlow, what: str) -> list[str]:
        first = await flow.step(act, what)
        await flow.sleep(ms=flow.random.randrange(60))
        return [first, await flow.step(act, first)]

    @app.job(queue=QUEUES[1], result_ttl=0.3, backoff=_BACKOFF)
    async def child(body: str) -> str:
        await actor.think(0.3)
        return body

    async def add_result(flow: AsyncFlow, results: list[str]) -> list[str] | Done[list[str]]:
        return [*results, await flow.step(act, "round")] if len(results) < 3 else Done(results)

    @app.job(name=FUNCTION)
    async def work(flow: AsyncFlow, body: str) -> list[str]:
        results = [await flow.step(act, body)]
        variant = flow.random.randrange(4)
        flow.undo(act, "undo")
        if variant == 0:
            for chain_results in await asyncio.gather(chain(flow, "a"), chain(flow, "b")):
                results += chain_results
        elif variant == 1:
            for _ in range(2):
                await flow.wait("word", int, ms=700, default=0)
        elif variant == 2:
            bodies = [f"{flow.uuid()}{CHILD}" for _ in range(3)]
            handles = await app.enqueue_many_async(child.call(child_body) for child_body in bodies)
            async for outcome in app.results_async(handles):
                if (
                    outcome.error is None
                    and outcome.result() != bodies[handles.index(outcome.handle)]  # type: ignore[arg-type]
                ):
                    return ["the result of another child"]
        else:
            results = await flow.repeat(add_result, results)
        await flow.sleep(ms=1)  # so that the last result is recorded, too
        return results

    return KitFunctions(app, app.timer)


PLAY = Play("durable functions", _draw_request, functions=_functions, enqueues_max=8)


def signal_sender() -> Program:
    """Return a program that sends signals to recent jobs, and wakes them."""

    async def signal(actor: Actor) -> None:
        store = PLAY.store(actor)

        async def send(number: int) -> None:
            job_id = actor.rng.choice(known[-8:])
            try:
                await (store.signal(job_id, "word", number) if number % 5 else store.wake(job_id))
            except Refused:
                actor.count("signals to jobs that had ended")

        for number in itertools.count():
            if actor.is_over():
                return
            await actor.think(0.3)
            if known := known_ids(actor, PLAY):
                await attempt(actor, lambda number=number: send(number))  # type: ignore[misc]

    return signal


def check_flows(observations: Observations, play: Play) -> Counter[str]:
    """Check the jobs of the play, their journals, and that results are the recorded ones.

    Raises:
        Violation: a rule does not hold.
    """
    rules = FlowRules(play.places)
    for revision in sorted(observations.events):
        rules.feed(
            [
                event
                for event in observations.events[revision]
                if event.kv.key.startswith(play.space)
            ]
        )
    log = verify_history(observations, play)
    for job_id, entry in log.rules.jobs.items():
        for outcome in entry.endings:
            if outcome.state is State.DONE and outcome.name == FUNCTION:
                rules.counts["functions that returned"] += 1
                if not set(plain_result(outcome)) <= set(rules.results[job_id]):
                    raise Violation(f"{job_id} returned what was not recorded: {dict(outcome)}")
    counts = log.counts + rules.counts
    return Counter({f"{play.name}: {name}": number for name, number in counts.items()})
