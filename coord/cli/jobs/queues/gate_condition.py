"""Options for the condition of a gate, with JSON for nested conditions."""

import re
from collections.abc import Callable, Sequence
from typing import Any, cast, get_args

import click

from coord.cli.arguments import SECONDS
from coord.cli.moments import moment
from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Arrived,
    Condition,
    Drained,
    JobExists,
    NoneDead,
    PipelineDone,
    QueuePlace,
    QueueSize,
    Signal,
    Time,
    Waited,
)
from coord.workers.gates.gate import parse_condition

_SIZE = re.compile(r"([^/=]+)(?:/([a-z]+))?=(\d+)")
_PLACES = get_args(QueuePlace)


def condition_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that `condition_of` takes."""
    for option in reversed(
        (
            click.option(
                "--size",
                "sizes",
                multiple=True,
                metavar="QUEUE[/PLACE]=N",
                help="At least N jobs wait in QUEUE, ready or parked, or are in the state PLACE; "
                "claimable is ready only. May be repeated.",
            ),
            click.option(
                "--waited",
                multiple=True,
                metavar="QUEUE=SECONDS",
                help="A job has waited in QUEUE for this long.",
            ),
            click.option(
                "--drained", multiple=True, metavar="QUEUE", help="All jobs of QUEUE have ended."
            ),
            click.option(
                "--none-dead", multiple=True, metavar="QUEUE", help="No job of QUEUE is dead."
            ),
            click.option(
                "--arrived",
                multiple=True,
                metavar="QUEUE=FUNCTION",
                help="A job of FUNCTION is in QUEUE. It runs first, and must succeed.",
            ),
            click.option(
                "--pipeline-done",
                multiple=True,
                metavar="PIPELINE[=SECONDS]",
                help="The pipeline with this id, or the last with this name, has succeeded, at "
                "most SECONDS ago.",
            ),
            click.option(
                "--pipeline-ended",
                multiple=True,
                metavar="PIPELINE[=SECONDS]",
                help="Like --pipeline-done, but it may have ended in any way.",
            ),
            click.option(
                "--there", multiple=True, metavar="JOB", help="JOB is waiting or running."
            ),
            click.option("--ended", multiple=True, metavar="JOB", help="JOB has ended."),
            click.option("--signal", "signals", multiple=True, help="This signal was sent."),
            click.option(
                "--at",
                metavar="TIME",
                help="TIME has come: 2026-12-31T23:00, in local time, or with +01:00.",
            ),
            click.option(
                "--after", "after_ms", type=SECONDS, help="This many seconds have passed."
            ),
            click.option("--any", "any_of", is_flag=True, help="One of the conditions is enough."),
            click.option("--when", metavar="JSON", help="An additional condition as JSON."),
        )
    ):
        command = option(command)
    return command


def condition_of(
    now_unix_ms: int,
    sizes: Sequence[str],
    there: Sequence[str],
    ended: Sequence[str],
    signals: Sequence[str],
    at: str | None,
    after_ms: int | None,
    any_of: bool,
    when: str | None,
    waited: Sequence[str] = (),
    drained: Sequence[str] = (),
    pipeline_done: Sequence[str] = (),
    pipeline_ended: Sequence[str] = (),
    none_dead: Sequence[str] = (),
    arrived: Sequence[str] = (),
) -> Condition:
    """Return the condition for these options.

    Raises:
        UsageError: there is none, or one is invalid.
        Misuse: the JSON is invalid.
    """
    parts: list[Condition] = [*map(_size, sizes), *map(_waited, waited), *map(Drained, drained)]
    parts += [*map(NoneDead, none_dead), *map(_arrived, arrived)]
    parts += [_pipeline(text, well=True) for text in pipeline_done]
    parts += [_pipeline(text, well=False) for text in pipeline_ended]
    parts += [JobExists(job) for job in there]
    parts += [JobExists(job, ended=True) for job in ended]
    parts += [Signal(name) for name in signals]
    if at is not None:
        parts.append(Time(round(moment(at, "--at").timestamp() * 1000)))
    if after_ms is not None:
        parts.append(Time(now_unix_ms + after_ms))
    if when is not None:
        parts.append(parse_condition(when))
    if not parts:
        raise click.UsageError(
            "a condition is missing: --size, --ended, --signal, --at, --when ..."
        )
    if len(parts) == 1:
        return parts[0]
    return AnyOf(tuple(parts)) if any_of else AllOf(tuple(parts))


def _waited(text: str) -> Waited:
    queue, has_time, seconds = text.partition("=")
    if not has_time:
        raise click.BadParameter(f"{text!r} is not QUEUE=SECONDS", param_hint="--waited")
    return Waited(queue, for_ms=SECONDS.convert(seconds, None, None))


def _arrived(text: str) -> Arrived:
    queue, _, function = text.partition("=")
    if not function:
        raise click.BadParameter(f"{text!r} is not QUEUE=FUNCTION", param_hint="--arrived")
    return Arrived(queue, function)


def _pipeline(text: str, *, well: bool) -> PipelineDone:
    pipeline, has_time, seconds = text.partition("=")
    return PipelineDone(
        pipeline, well, within_ms=SECONDS.convert(seconds, None, None) if has_time else 0
    )


def _size(text: str) -> QueueSize:
    match = _SIZE.fullmatch(text)
    place = match.group(2) or "ready" if match else ""
    if match is None or place not in _PLACES:
        detail = f"{text!r} is not QUEUE=N or QUEUE/PLACE=N; places are {', '.join(_PLACES)}"
        raise click.BadParameter(detail, param_hint="--size")
    return QueueSize(match.group(1), int(match.group(3)), cast("QueuePlace", place))
