"""Views of one build whose computations fail and crash, and programs that request versions.

The log must show, per request: no more crashes than the bound, and a growing pause after each
failure. A view that has seen a failure has an error until a version is published.
"""

import asyncio
import json
import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from coord.errors import CoordError, Unavailable
from coord.protocol.model import KeyValue
from coord.recipes.build import Build
from coord.recipes.builds import server_reports, status
from coord.recipes.election import Leadership
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.hold_checks import Observations
from simulation.recipes.key_history import states

PREFIX = b"followed/"
_RESULT = PREFIX + b"result"
_WANTED = PREFIX + b"result/wanted"
_ATTEMPT = PREFIX + b"result/attempt"
_RUNNING = PREFIX + b"result/running"
_CRASHES_MAX = 3
_POLL_S = 0.4
_PAUSE_S = 0.1
_FIRST_PAUSE_MS = 800 * _PAUSE_S  # 80 % of it, because a simulated clock may run fast
_FAILURE = "its source is away"


@contextmanager
def shorten_pauses() -> Iterator[None]:
    """Scale the pauses to a run of ten seconds, and silence the log of the intended failures."""
    with (
        mock.patch.object(status, "PAUSE_S", _PAUSE_S),
        mock.patch.object(logging.getLogger("coord"), "disabled", new=True),
    ):
        yield


@contextmanager
def reproducible_reports() -> Iterator[None]:
    """Keep the real machine and its process IDs out of the keys that views write."""

    def last_report_key(prefix: bytes, view_id: bytes) -> bytes:
        return prefix + status.LAST_REPORTS + b"simulated-0-" + view_id

    with mock.patch.multiple(
        server_reports,
        last_report_key=last_report_key,
        machine_prefix=lambda prefix: prefix + status.LAST_REPORTS + b"simulated-",
        has_exited=lambda _key: False,
    ):
        yield


async def follow(actor: Actor) -> None:
    """Follow the build and take part in it. Now and then, start again."""

    async def compute(leadership: Leadership) -> str:
        await actor.think(2.0)
        choice = actor.rng.random()
        if choice < 0.5:
            await actor.client.revoke(leadership._session.lease)  # simulates the builder's death
            await asyncio.Event().wait()
        if choice < 0.7:
            raise Unavailable(_FAILURE)
        return actor.name

    while not actor.is_over():
        async with Build(actor.client, PREFIX).follow(compute, actor.name) as view:
            while not actor.is_over() and actor.rng.random() > 0.02:
                await asyncio.sleep(actor.rng.uniform(0, _POLL_S))
                if view.error is None:
                    actor.journal.builds_called_well.append(view.revision)


async def wish(actor: Actor) -> None:
    """Request rebuilds. Do so rarely while one is pending, as that resets the crash count."""
    while not actor.is_over():
        await asyncio.sleep(actor.rng.uniform(0, _POLL_S))
        if not actor.oracle.keys(_WANTED) or actor.rng.random() < 0.02:
            try:
                await Build(actor.client, PREFIX).rebuild()
            except CoordError as error:
                actor.failed(error)


def check_followed(observations: Observations) -> dict[str, int]:
    """Check the attempts by the history of their keys, without the counts that they store."""
    crashes = Counter[int]()
    failures = Counter[int]()
    paused_until_ms: dict[int, float] = {}
    transitions: list[tuple[int, bool]] = [(0, False)]  # revision, and whether it is failing
    previous_keys: dict[bytes, KeyValue] = {}
    request_revision = 0  # of the running attempt
    for revision, keys in states(observations.events, _RESULT)[1:]:
        running_before = previous_keys.get(_RUNNING)
        running_now = keys.get(_RUNNING)
        if keys.get(_RESULT) != previous_keys.get(_RESULT):
            transitions.append((revision, False))
        elif running_now and (not running_before or running_before.value != running_now.value):
            request_revision = json.loads(keys[_ATTEMPT].value).get("wish", 0)
            if crashes[request_revision] >= _CRASHES_MAX:
                raise Violation(f"followed build: began at {revision}, after too many crashes")
            if observations.seen_ms[revision] < paused_until_ms.get(request_revision, 0):
                raise Violation(f"followed build: began at {revision}, in its pause")
        elif running_before and not running_now:
            has_crashed = keys[_ATTEMPT] == previous_keys[_ATTEMPT]
            if has_crashed or _FAILURE.encode() in keys[_ATTEMPT].value:
                crashes[request_revision] += has_crashed
                pause_ms = _FIRST_PAUSE_MS * min(2 ** failures[request_revision], 60)
                paused_until_ms[request_revision] = observations.seen_ms[revision] + pause_ms
                failures[request_revision] += 1
                transitions.append((revision, True))
        previous_keys = keys
    for revision in observations.journal.builds_called_well:
        since, is_failing = max(
            transition for transition in transitions if transition[0] <= revision
        )
        if is_failing:
            raise Violation(f"followed build: no error at {revision}, after a failure at {since}")
    return {"attempts of views failed": failures.total(), "builders crashed": crashes.total()}
