"""Programs that write valid and invalid settings, and others that follow them.

A follower must have the newest valid value that it received, and get every change in order. After a
full reread it may have missed changes, but never returns to an older value.
"""

from functools import partial

import msgspec

from coord.errors import CoordError
from coord.protocol.model import EventKind, KeyValue
from coord.recipes.config import Change, Config
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Followed, Shown
from simulation.recipes.key_history import in_order, state_at, states
from simulation.recipes.read_counter import CountingReads

PREFIX = b"settings/"
_LIMIT = "limit"
_DONE = "done"
_DEFAULT = -1
_WRITERS = "writers of settings"


async def write(actor: Actor) -> None:
    """Write a setting, delete it, and write invalid values. At the end, write that all is done."""
    config = Config(actor.client, PREFIX)
    with actor.at_work(_WRITERS):
        while not actor.is_over():
            await actor.think(3.0)
            choice = actor.rng.random()
            value = actor.rng.randrange(1_000)
            try:
                if choice < 0.6:
                    await request_with_cancellations(actor, partial(config.set, _LIMIT, value))
                elif choice < 0.8:
                    await config.set(_LIMIT, "many")
                else:
                    await actor.client.delete(PREFIX + _LIMIT.encode())
            except CoordError as error:
                actor.failed(error)
    is_written = False
    while not is_written:
        try:
            await config.set(_DONE, value=True)
            is_written = True
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def follow(actor: Actor) -> None:
    """Follow the settings until all is done. Now and then, start again."""
    ended = False
    while not ended:
        try:
            ended = await request_with_cancellations(actor, lambda: _follow(actor))
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _follow(actor: Actor) -> bool:
    client = CountingReads(actor.client)
    config = Config(client, PREFIX)
    limit = config.setting(_LIMIT, int, _DEFAULT)
    done = config.setting(_DONE, bool, False)
    async with config:
        followed = Followed(config.revision)
        actor.journal.followed.append(followed)

        def record_value() -> None:
            shown = Shown(config.revision, limit.value, limit.revision, not limit.problem)
            followed.shown.append(shown)

        def on_change(change: Change) -> None:
            followed.changes.append(change)
            record_value()

        record_value()
        config.on_change("", on_change, prefix=True)
        try:
            if actor.rng.random() < 0.3 and not actor.is_over():
                await actor.think(40.0)
                return False
            await actor.until(lambda: actor.is_over() and not actor.journal.at_work[_WRITERS])
            await config.until(lambda: done.value)
            return True
        finally:
            followed.overtaken = client.reads > 1


def check_settings(told: Observations) -> dict[str, int]:
    """Check the values and changes that the followers received against the log."""
    true_states = states(told.events, PREFIX)
    all_changes = [
        Change(
            event.kv.key.removeprefix(PREFIX).decode(),
            event.kv.value if event.kind is EventKind.PUT else None,
            event.kv.mod_revision,
        )
        for event in in_order(told.events)
        if event.kv.key.startswith(PREFIX)
    ]
    invalid_count = 0
    for followed in told.journal.followed:
        newest_revision = 0
        for shown in followed.shown:
            invalid_count += not shown.is_newest
            if shown.written_at < newest_revision:
                raise Violation(f"settings: {shown} after revision {newest_revision}")
            newest_revision = shown.written_at
        if followed.overtaken:
            continue
        expected_changes = [change for change in all_changes if change.revision > followed.began]
        if followed.changes != expected_changes[: len(followed.changes)]:
            raise Violation(f"settings: got {followed.changes}, expected {expected_changes}")
        first = state_at(true_states, followed.began).get(PREFIX + _LIMIT.encode())
        for shown in followed.shown:
            expected = _expected_value(first, expected_changes, shown.revision)
            if shown != expected:
                raise Violation(f"settings: {shown}, expected {expected}")
    return {
        "changes of settings": len(all_changes),
        "settings followed": len(told.journal.followed),
        "changes of settings heard": sum(
            len(follower.changes) for follower in told.journal.followed
        ),
        "bad settings passed over": invalid_count,
    }


def _expected_value(first: KeyValue | None, expected_changes: list[Change], revision: int) -> Shown:
    """Return what a program that started with `first` should have at `revision`."""
    value = _DEFAULT
    written_at = 0
    is_newest = True
    start = [] if first is None else [Change(_LIMIT, first.value, first.mod_revision)]
    for change in (*start, *expected_changes):
        if change.name != _LIMIT or change.revision > revision:
            continue
        try:
            decoded = (
                _DEFAULT if change.value is None else msgspec.json.decode(change.value, type=int)
            )
        except msgspec.DecodeError:
            is_newest = False
        else:
            value = decoded
            written_at = change.revision
            is_newest = True
    return Shown(revision, value, written_at, is_newest)
