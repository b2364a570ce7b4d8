"""A tree of spawned jobs and children, with failures, cancellations, continuations and kills.

An operator cancels jobs at any depth, also from inside a running job, and later resumes the rest.

- The counts of the root add up, and agree with the jobs that exist and with those that have run.
- No spawned job starts after the cancellation of an ancestor has returned, until it is resumed.
  This includes jobs with unique keys, unless the operator has enqueued them too. Then their
  descendants also pass the stops above them.
- No job is stopped if the operator has enqueued it too, or if only functions with undos were
  cancelled above it.
- Each node has one job, which does not start again after its success was stored.
- In the end, every node has succeeded, unless it or an ancestor was cancelled permanently.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from unittest.mock import patch

from attrs import Factory, define

from coord.errors import Refused
from coord.workers import AsyncFlow, Context, JobFailed, Kit, Limit, NoRetry, State, Unique
from coord.workers.child import spawned_jobs
from coord.workers.functions.call import Call
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.operations import fan_outs
from coord.workers.steward import families
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import SeededStory, run_story

NODES_MAX = 50
ROUNDS = 14


def run_trees(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    with (
        patch.object(spawned_jobs, "INLINE_JOBS_MAX", 4),
        patch.object(fan_outs, "BATCH_JOBS", 2),
        patch.object(families, "MERGED_RECORDS", 4),
    ):
        return run_story(seed, _Story(seed, show), "2026-03-02T05:40:00Z")


async def _undo() -> None:
    pass


@define
class _Node:
    """One job of the tree. `ancestors` begins with the root."""

    number: int
    ancestors: tuple[int, ...]
    is_child: bool
    is_durable: bool
    delay_s: int
    is_broken: bool
    cancels_while_running: bool
    children: list[int] = Factory(list)
    spawns: list[int] = Factory(list)
    has_key: bool = False
    has_undo: bool = False
    is_joined: bool = False
    job_id: str = ""
    has_returned: bool = False
    has_succeeded: bool = False


class _Story(SeededStory):
    """The tree of a seed, and its operator."""

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        super().__init__("tree", seed, show, death_rates=(0, 0.01, 0.04))
        self._nodes: list[_Node] = []
        self._stopped: set[int] = set()
        self._resumed: set[int] = set()  # with their descendants, although a stop remains
        self._ever_stopped: set[int] = set()
        self._violations: list[str] = []
        self._is_calm = False
        self._durable_share = self._random.choice((0, 0.15, 0.3))
        self._widths = self._random.choice(((0, 1, 2, 3), (0, 0, 2, 7), (1, 1, 1, 1, 1, 2)))
        self._grow((), is_child=False)
        self._variety = random.Random(f"variety {seed}")
        for node in self._nodes:
            is_plain_spawn = bool(node.ancestors) and not (node.is_child or node.is_durable)
            node.has_key = is_plain_spawn and self._variety.random() < 0.4
            node.has_undo = bool(node.children) and self._variety.random() < 0.4

        @self.app.job(name="plain", limits=["provider"], max_attempts=50)
        async def plain(ctx: Context, number: int) -> None:
            node = self._start(number, ctx.id)
            if node.cancels_while_running and not self._is_calm:
                node.cancels_while_running = False
                await self._cancel_from_inside(node)
            self._finish(node, ctx)

        @self.app.job(name="durable", max_attempts=50)
        async def durable(flow: AsyncFlow, number: int) -> None:
            node = self._start(number, flow.id)
            if node.has_undo:
                flow.undo(_undo)
            for handle in await self.app.enqueue_many_async(map(self._call, node.children)):
                with suppress(JobFailed):
                    await handle.result()
            self._finish(node, flow)

        self._plain = plain
        self._durable = durable

    def _grow(self, ancestors: tuple[int, ...], *, is_child: bool) -> int:
        draw = self._random.random
        is_durable = draw() < self._durable_share
        node = _Node(
            number=len(self._nodes),
            ancestors=ancestors,
            is_child=is_child,
            is_durable=is_durable,
            delay_s=self._random.choice((0, 0, 0, 2)),
            is_broken=bool(ancestors) and not is_durable and draw() < 0.1,
            cancels_while_running=draw() < 0.05,
        )
        self._nodes.append(node)
        for _ in range(self._random.choice(self._widths) or not ancestors):
            if len(self._nodes) < NODES_MAX:
                as_child = is_durable and draw() < 0.7
                number = self._grow((*ancestors, node.number), is_child=as_child)
                (node.children if as_child else node.spawns).append(number)
        return node.number

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""
        if self._is_calm or self._deaths.random() >= self._death_rate:
            return False
        self._note("kill")
        return True

    def _call(self, number: int) -> Call[None]:
        node = self._nodes[number]
        function = self._durable if node.is_durable else self._plain
        if node.has_key:
            return function.options(delay=node.delay_s, unique=Unique(policy="keep")).call(number)
        return function.options(delay=node.delay_s).call(number)

    def _start(self, number: int, job_id: str) -> _Node:
        node = self._nodes[number]
        is_replay = node.is_durable and bool(node.job_id)
        if node.job_id not in ("", job_id):
            self._violations.append(f"node {number} has the jobs {node.job_id} and {job_id}")
        if node.has_succeeded and not node.is_durable:  # which the kit replays as a check
            self._violations.append(f"node {number} runs again after its success")
        is_stopped = not self._stopped.isdisjoint(self._list_stoppers(node))
        is_resumed = not self._resumed.isdisjoint((*node.ancestors, number))
        if is_stopped and not (is_resumed or node.is_child or node.is_joined or is_replay):
            self._violations.append(f"node {number} starts after the stop of {self._stopped}")
        node.job_id = job_id
        if not is_replay:
            self._note("start", number)
        return node

    def _list_stoppers(self, node: _Node) -> tuple[int, ...]:
        """Return the ancestors from the nearest one that the operator has joined."""
        joined = (index for index, it in enumerate(node.ancestors) if self._nodes[it].is_joined)
        return node.ancestors[max(joined, default=0) :]

    def _finish(self, node: _Node, ctx: Context) -> None:
        if node.is_broken:
            raise NoRetry("broken")
        ctx.spawn(map(self._call, node.spawns))
        node.has_returned = True

    async def _cancel_from_inside(self, node: _Node) -> None:
        """Cancel the running job or an ancestor, and then return or wait to be interrupted."""
        number = self._random.choice((*node.ancestors, node.number))
        state = await (await self.app.handle_async(self._nodes[number].job_id)).cancel()
        self._note_cancel(number, state)
        if self._random.random() < 0.5:
            for _ in range(200):
                await asyncio.sleep(0)

    def _note_cancel(self, number: int, state: State) -> None:
        self._note("cancel", number, state.label)
        node = self._nodes[number]
        spares = node.has_undo and state is not State.DONE
        # Its undo is certainly recorded only once it has enqueued its children.
        if not (spares and any(self._nodes[child].job_id for child in node.children)):
            self._ever_stopped.add(number)
        if spares:
            return
        self._stopped.add(number)
        # An earlier retry passes only the earlier stops.
        self._resumed = {
            each for each in self._resumed if number not in (*self._nodes[each].ancestors, each)
        }

    def live(self, kit: Kit) -> None:
        """Play the story, and raise Violation if a rule is broken."""
        kit.limits.set("provider", Limit(rate=2, period="1s"))
        self._root = self.app.enqueue(self._call(0))
        for _ in range(ROUNDS):
            kit.advance(seconds=self._random.choice((0.5, 1, 3)))
            states = self._check(kit)
            started = [node.number for node in self._nodes if node.job_id]
            self._join_waiting_job(kit)
            action = self._random.random()
            if action < 0.2 and started:
                number = self._random.choice((0, self._random.choice(started)))
                self._note_cancel(number, self.app.handle(self._nodes[number].job_id).cancel())
            elif action < 0.5:
                self._resume(self._random.choice(("stopped", "failed", "interrupted")), states)
        self._is_calm = True
        for node in self._nodes:
            node.is_broken = False
        for kind in ("stopped", "failed", "interrupted", "stopped"):
            kit.advance(minutes=5)
            self._resume(kind, self._check(kit))
        kit.advance(minutes=5)
        self._check_end(self._check(kit))

    def _join_waiting_job(self, kit: Kit) -> None:
        """Enqueue the duplicate of a waiting job to which no stop has applied."""
        for status in (*kit.jobs(state=State.PARKED), *kit.jobs(state=State.LATER)):
            assert status.args is not None
            node = self._nodes[int(str(status.args["number"]))]
            is_wanted = node.has_key and self._ever_stopped.isdisjoint(node.ancestors)
            if is_wanted and not (node.job_id or node.is_joined) and self._variety.random() < 0.7:
                self._note("join", node.number)
                node.is_joined = True
                if self.app.enqueue(self._call(node.number)).id != status.id:
                    self._violations.append(f"a duplicate has not joined node {node.number}")

    def _resume(self, kind: str, states: dict[int, State]) -> None:
        try:
            self._root.continue_descendants(
                failed=kind == "failed", interrupted=kind == "interrupted"
            )
        except Refused:
            return
        self._note(f"resume {kind}")
        if kind == "stopped":
            self._stopped.clear()
        else:
            wanted = State.DEAD if kind == "failed" else State.CANCELLED
            self._resumed |= {
                number
                for number, state in states.items()
                if state is wanted and self._nodes[number].job_id
            }

    def _check(self, kit: Kit) -> dict[int, State]:
        """Compare the counts with the jobs, and return the state of each node that has a job."""
        states: dict[int, State] = {}
        for status in kit.jobs():
            assert status.args is not None
            node = self._nodes[int(str(status.args["number"]))]
            states[node.number] = status.state
            is_stopped = status.ending and status.ending.cause_code == cause_codes.RUN_STOPPED
            is_spared = node.is_joined or self._ever_stopped.isdisjoint(self._list_stoppers(node))
            if is_stopped and is_spared:
                self._violations.append(f"node {node.number} is stopped, but was to be spared")
        for number, state in states.items():
            node = self._nodes[number]
            node.has_succeeded = state is State.DONE
            if node.has_succeeded and not node.has_returned:
                self._violations.append(f"node {number} is done, but has not run")
        if self._violations:
            raise Violation(self._violations[0])
        spawns = {number for node in self._nodes if node.has_succeeded for number in node.spawns}
        members = (spawns | states.keys()) - {0}
        by_state = Counter(states.get(number) for number in members)
        counts = self._root.descendants()
        if counts is None:
            if members:
                raise Violation(f"{len(members)} members are not counted")
            return states
        unfinished = counts.waiting + counts.stopped + counts.interrupted + counts.cancelled
        found = counts.total, counts.done, counts.failed, unfinished
        others = len(members) - by_state[State.DONE] - by_state[State.DEAD]
        if found != (len(members), by_state[State.DONE], by_state[State.DEAD], others):
            raise Violation(f"the counts are {counts}, but the jobs are {by_state}")
        return states

    def _check_end(self, states: dict[int, State]) -> None:
        counts = self._root.descendants()
        if counts and (counts.waiting or counts.stopped or counts.interrupted):
            raise Violation(f"in the end, the counts are {counts}")
        cancelled = {int(line.split()[1]) for line in self.trace if line.startswith("cancel")}
        for node in self._nodes[1:]:
            parent = self._nodes[node.ancestors[-1]]
            may_be_cancelled = node.is_child or node.is_durable or node.number in cancelled
            if parent.has_succeeded and not (node.has_succeeded or may_be_cancelled):
                raise Violation(f"node {node.number} is {states.get(node.number)} in the end")
