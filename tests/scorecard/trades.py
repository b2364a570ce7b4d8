"""The accepted trades: what the default rules cost some programs, so that others lose no work."""

from attrs import frozen

from tests.scorecard.judge import Fault


@frozen
class Trade:
    """A fault that the defaults accept, and that one line in the program removes.

    Attributes:
        description: the program, and what happens to it.
        fault: the fault that is accepted in `cells`. No other one is.
        remedy: the line that removes it, which the programs of `remedied_cells` have.
    """

    description: str
    fault: Fault
    cells: tuple[str, ...]
    remedy: str
    remedied_cells: tuple[str, ...]


TRADES = (
    Trade(
        "An undeclared bad input holds up an order key, Drained or covers for six hours.",
        Fault.LATE,
        ("order_skip/often", "gate_drained/often", "hourly_covers/often"),
        "no_retry_for or retry_for",
        (
            "order_skip/often-declared",
            "gate_drained/often-declared",
            "hourly_covers/often-declared",
        ),
    ),
    Trade(
        "If a step raises the application's own error, the undos start after six hours.",
        Fault.LATE,
        ("flow_undo/own",),
        "no_retry_for",
        ("flow_undo/declared",),
    ),
    Trade(
        "In a long outage, the failing jobs that a schedule spawns pile up.",
        Fault.LATE,
        ("equal_spawns/9h",),
        'a unique key with policy="replace"',
        ("spawn_replace/9h",),
    ),
    Trade(
        "While an upstream schedule fails, the pipelines that wait for it pile up.",
        Fault.LATE,
        ("gate_run_done/2d",),
        'if_failed="fail"',
        ("gate_if_failed/2d",),
    ),
    Trade(
        "If two spawned jobs write one value without a key, an old retry overwrites the new value.",
        Fault.ORDER,
        ("hourly_spawn/after", "hourly_spawn/slow-2h", "hourly_spawn/4h-own"),
        "an order key",
        ("spawn_ordered/after", "spawn_ordered/slow-2h", "spawn_ordered/4h"),
    ),
    Trade(
        "After an outage, late runs of two schedules start in order, but the older can end last.",
        Fault.ORDER,
        ("daily_pair/away",),
        "a shared order key",
        ("pair_ordered/away",),
    ),
    Trade(
        "An error document causes a KeyError, which counts as a bug and gets only five attempts.",
        Fault.LOST,
        ("plain_jobs/20m-document",),
        "retry_for",
        ("retry_for/20m-document",),
    ),
)
