"""The recipes that a run can test, each with the programs that use it and its check."""

from collections import Counter
from collections.abc import Callable, Mapping
from random import Random

import attrs

from simulation.cluster.violation import Violation
from simulation.recipes import (
    barriers,
    boards,
    builds,
    combined_gates,
    configs,
    double_barriers,
    followed_builds,
    gates,
    groups,
    holders,
    kinds,
    monitors,
    partitions,
    progress,
    queues,
    registries,
    shared_instances,
    stale_starts,
    stored_gates,
)
from simulation.recipes.actor import Program
from simulation.recipes.hold_checks import (
    LINES,
    SEVERAL_LINES,
    Line,
    Observations,
    check_holders,
    check_observers,
)
from simulation.recipes.key_history import key_lifetimes
from simulation.recipes.queue_checks import check_queue
from simulation.recipes.queues import QueuePlay

Counts = Mapping[str, int]


@attrs.frozen
class Part:
    """One recipe in a run.

    Attributes:
        name: its name.
        programs: their names, functions, and the smallest and largest number of each in a process.
        check: checks the result, and counts what happened.
    """

    name: str
    programs: tuple[tuple[str, Program, int, int], ...]
    check: Callable[[Observations], Counts]

    def draw(self, luck: Random, *, is_first: bool) -> list[tuple[str, Program]]:
        """Choose the programs of one process. The first process has at least one of each."""
        return [
            (f"{name}{number}", program)
            for name, program, fewest, most in self.programs
            for number in range(1, max(luck.randint(fewest, most), int(is_first)) + 1)
        ]


def _holders(line: Line, *programs: tuple[str, Program, int, int]) -> Part:
    def check(observations: Observations) -> Counts:
        return check_holders(observations, line)

    return Part(line.name, programs, check)


def _check_office(observations: Observations) -> Counts:
    return {**check_holders(observations, _OFFICE), **check_observers(observations, _OFFICE)}


def _check_several(observations: Observations) -> Counts:
    counts: Counter[str] = Counter()
    for line in SEVERAL_LINES:
        counts.update(check_holders(observations, line))
    return counts


def _queue(name: str, play: QueuePlay) -> Part:
    def check(observations: Observations) -> Counts:
        log = check_queue(
            observations.events, observations.journal, play.prefix, has_names=play.kind == "id"
        )
        settled = [
            settlement
            for settlement in observations.journal.settlements
            if settlement.delivery.queue == play.prefix
        ]
        counts = {
            f"{name}: items put": len(log.bodies),
            f"{name}: items done": len(log.done),
            f"{name}: items buried": len(log.dead),
            f"{name}: items redelivered": log.redelivered,
            f"{name}: completions": sum(bool(settlement.revision) for settlement in settled),
            f"{name}: stale completions refused": sum(
                not settlement.revision for settlement in settled
            ),
        }
        if play.in_batches:
            counts[f"{name}: opened"] = gates.check_batches(observations, play.latch, log)
        elif play.kind == "delay":
            kinds.check_times(observations, play.prefix)
        elif play.kind == "id":
            kinds.check_names(observations, len(log.bodies), play.prefix)
        elif play.gate_at:
            ready = play.prefix + b"ready/"
            gates.check_opening(observations, play.prefix + b"gate", ready, play.gate_at)
            opened = [latch.token for latch in key_lifetimes(observations.events, play.latch)]
            if log.claimed_at and (not opened or log.claimed_at < opened[0]):
                raise Violation(f"{name}: taken at {log.claimed_at}, opened at {opened}")
            counts[f"{name}: opened"] = len(opened)
        return counts

    programs: list[tuple[str, Program, int, int]] = [
        ("produce", play.produce, 0, 1),
        ("consume", play.consume, 1, 2),
    ]
    if play.in_batches:
        programs.append(("let out", play.let_out, 0, 0))
    if play.kind == "delay":
        programs.append(("move", play.move, 0, 1))
    return Part(name, tuple(programs), check)


def _check_stored_gate(observations: Observations) -> Counts:
    events = observations.events
    first = stored_gates.check_claims(events)
    log = check_queue(events, observations.journal, stored_gates.PLAY.prefix, claimed_first=first)
    return {
        "stored gate: awaited items taken": len(first),
        "stored gate: items done": len(log.done),
    }


_LOCK, _RW, _SEM, _OFFICE = LINES
PARTS = (
    _holders(_LOCK, ("lock", holders.contender(holders.lock), 1, 2)),
    _holders(
        _RW,
        ("reader", holders.contender(holders.read_lock), 1, 1),
        ("writer", holders.contender(holders.write_lock), 0, 1),
    ),
    _holders(_SEM, ("permit", holders.contender(holders.permit), 1, 2)),
    Part("several", (("several", holders.contender(holders.multi_lock), 1, 2),), _check_several),
    Part("meeting", (("meet", double_barriers.meet, 1, 1),), double_barriers.check_meetings),
    Part(
        "office",
        (
            ("office", holders.contender(holders.elected_leader), 1, 1),
            ("stand", holders.lead_with_latch, 0, 1),
            ("observe", holders.observe, 0, 1),
        ),
        _check_office,
    ),
    _queue("queue", queues.OPEN),
    _queue("gated queue", queues.GATED),
    _queue("queue in batches", queues.BATCHES),
    _queue("priority queue", queues.PRIORITY),
    _queue("delay queue", queues.DELAYED),
    _queue("id queue", queues.NAMED),
    Part(
        "size gate", (("fill", gates.fill, 0, 1), ("pass", gates.pass_size, 1, 2)), gates.check_size
    ),
    Part(
        "conditions",
        (
            ("fill", combined_gates.fill, 0, 1),
            ("signal", combined_gates.signal, 0, 1),
            ("keep", combined_gates.keep, 0, 1),
            ("pass", combined_gates.pass_gate, 0, 1),
        ),
        combined_gates.check_gate,
    ),
    Part(
        "signal",
        (("signal", gates.signal, 0, 1), ("hear", gates.pass_signal, 1, 2)),
        gates.check_signal,
    ),
    Part(
        "build",
        (("build", builds.take_part, 1, 1), ("look", builds.look_on, 0, 1)),
        builds.check_builds,
    ),
    Part(
        "division",
        (("change", partitions.change, 0, 1), ("belong", partitions.belong, 1, 1)),
        partitions.check_division,
    ),
    Part("board", (("write", boards.write, 0, 1), ("read", boards.read, 1, 2)), boards.check_board),
    Part("sum", (("add", boards.add, 1, 2),), boards.check_sum),
    Part(
        "group", (("join", groups.join, 1, 2), ("follow", groups.follow, 0, 1)), groups.check_group
    ),
    Part(
        "barrier",
        (("keep", barriers.keep, 0, 1), ("pass by", barriers.pass_by, 1, 2)),
        barriers.check_barrier,
    ),
    Part(
        "service",
        (("serve", registries.serve, 1, 2), ("call", registries.call, 0, 1)),
        registries.check_service,
    ),
    Part(
        "monitor",
        (("be there", monitors.be_there, 1, 2), ("notice", monitors.notice, 0, 1)),
        monitors.check_sightings,
    ),
    Part(
        "settings",
        (("write", configs.write, 0, 1), ("follow", configs.follow, 1, 1)),
        configs.check_settings,
    ),
    Part(
        "progress",
        (("report", progress.report, 1, 1), ("look", progress.look, 0, 1)),
        progress.check_reports,
    ),
    Part(
        "followed build",
        (("follow", followed_builds.follow, 1, 2), ("wish", followed_builds.wish, 0, 1)),
        followed_builds.check_followed,
    ),
    Part(
        "stored gate",
        (
            ("produce", stored_gates.PLAY.produce, 0, 1),
            ("consume", stored_gates.PLAY.consume, 1, 2),
            ("deploy", stored_gates.deploy, 0, 0),
        ),
        _check_stored_gate,
    ),
    Part(
        "stale start",
        (("write", stale_starts.write, 0, 1), ("restart", stale_starts.restart, 1, 1)),
        stale_starts.check_starts,
    ),
    Part(
        "shared instance",
        (("work", shared_instances.work, 1, 1), ("supervise", shared_instances.supervise, 0, 0)),
        shared_instances.check_shared_instance,
    ),
)
