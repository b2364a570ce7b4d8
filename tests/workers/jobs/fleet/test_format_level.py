"""Nothing above the level of the oldest live worker is written."""

from typing import Annotated, ClassVar

import msgspec
import pytest

from coord.errors import Refused
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.fields.stored_fields import (
    NEWEST_LEVEL,
    OLDEST_LEVEL,
    RELEASES,
    Since,
    level_of,
    unlike,
)
from coord.workers.jobs.fleet.format_level import (
    TRUSTED_MS,
    FormatLevel,
    announcing,
)
from coord.workers.jobs.keys import Places
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.worker.settings import PoolSettings, WorkerSettings

PLACES = Places()


class Part(msgspec.Struct, frozen=True):
    wait_ms: Annotated[int, Since(NEWEST_LEVEL)] = 0
    names: Annotated[dict[str, str], Since(NEWEST_LEVEL)] = {}


class NewKind(msgspec.Struct, frozen=True):
    since: ClassVar[int] = NEWEST_LEVEL


class Whole(msgspec.Struct, frozen=True):
    size: int = 0
    one: Part | NewKind | None = None
    many: "tuple[Whole, ...]" = ()
    by_name: dict[str, Part] = {}


async def register(client, name, level):
    await client.put(PLACES.workers + name.encode(), b"")
    await client.txn(success=announcing(PLACES, name, 0, level))


@pytest.mark.parametrize(
    ("record", "level"),
    [
        (Whole(5, Part(), (Whole(),), {"a": Part()}), OLDEST_LEVEL),
        (Part(names={"a": "b"}), NEWEST_LEVEL),
        (Whole(one=NewKind()), NEWEST_LEVEL),
        (Whole(many=(Whole(), Whole(one=Part(1)))), NEWEST_LEVEL),
        (Whole(by_name={"a": Part(1)}), NEWEST_LEVEL),
    ],
)
def test_a_record_has_the_level_of_the_newest_thing_that_is_set_in_it(record, level):
    assert level_of(record) == level


@in_loop
async def test_a_new_field_is_refused_by_its_name_while_an_older_worker_lives():
    client = LocalCluster().client()
    levels = FormatLevel(client, PLACES)
    await levels.check(Part(1))  # there is no worker
    await register(client, "new", NEWEST_LEVEL)
    await register(client, "old", OLDEST_LEVEL)
    await levels.check(Whole(5, Part()))
    message = f"`wait` of a Part needs format level {NEWEST_LEVEL}.* {RELEASES[NEWEST_LEVEL]} or"
    with pytest.raises(Refused, match=message):
        await levels.check(Whole(), Whole(one=Part(1)))
    await client.delete(PLACES.workers + b"old")
    await levels.check(Whole(one=Part(1)))


@in_loop
async def test_a_running_program_notices_that_the_level_has_fallen():
    client, timer = LocalCluster().client(), HandTimer(0)
    levels = FormatLevel(client, PLACES, timer)
    assert await levels.is_reached(NEWEST_LEVEL)
    await register(client, "old", OLDEST_LEVEL)
    assert await levels.is_reached(NEWEST_LEVEL)
    timer.advance(TRUSTED_MS)
    assert not await levels.is_reached(NEWEST_LEVEL)


@pytest.mark.parametrize("newer", [Whole(one=Part(1)), Part(1), NewKind()])
@in_loop
async def test_one_new_record_is_found_among_many_alike(newer):
    client = LocalCluster().client()
    await register(client, "old", OLDEST_LEVEL)
    alike = [Whole(size, Part()) for size in range(5)]
    assert unlike([*alike, newer, *alike]) == [alike[0], newer, alike[0]]
    with pytest.raises(Refused, match=f"needs format level {NEWEST_LEVEL}"):
        await FormatLevel(client, PLACES).check(*alike, newer, *alike)


def test_a_worker_announces_the_level_that_the_previous_release_counts():
    keys = [each.key for each in announcing(PLACES, "w", 0)]
    assert keys == [b"coord/feature/level-%d/w" % level for level in (OLDEST_LEVEL, NEWEST_LEVEL)]


@pytest.mark.parametrize("level", [OLDEST_LEVEL - 1, NEWEST_LEVEL + 1])
def test_a_worker_refuses_a_level_that_it_cannot_write(level):
    with pytest.raises(ValueError, match=f"level {level}: remove --format-level .* or use"):
        WorkerSettings("w", PoolSettings("shop:app"), format_level=level)


@in_loop
async def test_a_worker_of_the_previous_release_is_named_even_if_it_keeps_an_older_level():
    client = LocalCluster().client()
    await register(client, "new", NEWEST_LEVEL)
    await register(client, "old", OLDEST_LEVEL)
    await client.put(PLACES.feature(f"level-{OLDEST_LEVEL - 1}") + b"kept")
    assert await FormatLevel(client, PLACES).read_limiting_workers() == ("kept", "old")
