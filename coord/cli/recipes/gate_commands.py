"""`coord items gate`: close an item queue until a condition is met; show what is missing."""

from datetime import datetime
from typing import Any

import click
import msgspec

from coord.cli.arguments import BYTES, SECONDS
from coord.cli.output import Format, Table, print_result, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.cli.recipes.queue_items import folder, prefixed
from coord.cli.recipes.recording import recorded_actions
from coord.recipes.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    ConditionState,
    Leaf,
    Present,
    Signal,
    Size,
    Time,
)
from coord.recipes.gates.queue_gate import SIGNAL, QueueGate
from coord.recipes.gates.records import Explanation
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.queue_status import Blocker, blockers_of


@click.command(name="gate")
@click.argument("name")
@click.option(
    "--size", "target", type=click.IntRange(1), help="Wait until this many items are in the queue."
)
@click.option("--item", help="Wait for this item. The others start after it has succeeded.")
@click.option("--signal", is_flag=True, help="Wait for a signal from --send.")
@click.option("--after", "after_ms", type=SECONDS, help="Wait this many seconds.")
@click.option(
    "--at",
    help="Wait until this time, such as 2026-11-22T18:00. Local time, unless you add an offset "
    "such as +01:00.",
)
@click.option(
    "--any", "is_any", is_flag=True, help="Open when one of the conditions is met, instead of all."
)
@click.option(
    "--send", "message", type=BYTES, metavar="MESSAGE", help="Send the signal, with a message."
)
@click.option(
    "--signal-key",
    metavar="KEY",
    help="With --send: the key of the signal, if a program has declared its own `Signal`.",
)
@click.option(
    "--open",
    "opened_by",
    metavar="WHO",
    help="Open the gate now, without waiting for --item, and record WHO opened it.",
)
@click.option("--remove", is_flag=True, help="Remove the gate.")
@click.option("--wait", is_flag=True, help="Wait until the gate is open.")
@prefixed
@write_out()
@with_aio_client
async def gate(
    client: SessionStore,
    form: Format,
    name: str,
    is_any: bool,
    message: bytes | None,
    signal_key: str | None,
    opened_by: str | None,
    remove: bool,
    wait: bool,
    prefix: str,
    **wanted: Any,
) -> None:
    """Close the queue NAME until a condition is met. Without options, show its conditions.

    While the queue is closed, no consumer gets items. The queue opens permanently once all
    conditions are met, or one of them with --any. Any consumer, or this command with --wait,
    checks the conditions and opens the queue. New conditions replace earlier ones.

    \b
    Example:
        coord items gate mail --size 100 --signal
        coord items gate mail
        coord items gate mail --send 'checked by ann'
    """
    start = folder(prefix, name)
    gate = QueueGate(client, start.encode())
    condition = _condition(start, is_any=is_any, **wanted)
    asked = [condition is not None, message is not None, opened_by is not None, remove]
    if sum(asked) > 1:
        raise click.UsageError("conditions, --send, --open and --remove are mutually exclusive")
    if signal_key is not None and message is None:
        raise click.UsageError("--signal-key needs --send")
    if condition is not None:
        await gate.set(condition)
    elif message is not None:
        async with recorded_actions(client) as actions:
            await actions.send_signal(start.encode(), message, signal_key)
    elif opened_by is not None and not await gate.force(opened_by):
        raise click.ClickException(f"{name} has no gate")
    elif remove:
        await gate.remove()
    if wait:
        await gate.wait()
    explanation = await gate.explain()
    opening = None if explanation is None else explanation.opening
    blockers = await blockers_of(client, f"{start}gate", opening, start.encode())
    _print(name, explanation, blockers, form)


def _condition(
    start: str,
    *,
    target: int | None,
    item: str | None,
    signal: bool,
    after_ms: int | None,
    at: str | None,
    is_any: bool,
) -> Condition | None:
    parts: list[Leaf] = []
    if target is not None:
        parts.append(Size(f"{start}ready/", target))
    if item is not None:
        parts.append(Present(start, item))
    if signal:
        parts.append(Signal(_signal_key(start)))
    if after_ms is not None:
        parts.append(Time(after_ms=after_ms))
    if at is not None:
        parts.append(Time(at_unix_ms=_unix_ms(at)))
    if not parts:
        if is_any:
            raise click.UsageError("--any needs at least one condition")
        return None
    if len(parts) == 1:
        return parts[0]
    return AnyOf(tuple(parts)) if is_any else AllOf(tuple(parts))


def _signal_key(start: str) -> str:
    return start + SIGNAL.decode()


def _unix_ms(at: str) -> int:
    try:
        return round(datetime.fromisoformat(at).timestamp() * 1000)
    except (ValueError, OverflowError) as error:
        raise click.BadParameter(f"{at!r} is not a time: {error}", param_hint="--at") from None


def _print(
    name: str, explanation: Explanation | None, blockers: list[Blocker], form: Format
) -> None:
    if explanation is None:
        print_result(form, {"queue": name, "is_open": True}, f"{name} has no gate")
    else:
        print_result(
            form,
            {
                "queue": name,
                "is_open": explanation.is_open,
                **msgspec.to_builtins(explanation),
                "blockers": msgspec.to_builtins(blockers),
            },
            "\n".join(map(str, (explanation, *blockers))),
            Table(("condition", "value", "target", "met by"), _rows(explanation.verdict)),
        )


def _rows(evaluation: ConditionState, depth: int = 0) -> list[tuple[str, int, int, str]]:
    met = (
        "" if evaluation.met is None else evaluation.met.by or f"revision {evaluation.met.revision}"
    )
    row = (2 * depth * " " + evaluation.condition, evaluation.value, evaluation.target, met)
    return [row, *(*_rows(part, depth + 1) for part in evaluation.of)]
