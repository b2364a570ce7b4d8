"""Scenarios for `test_plans.py`. Each `*_scenarios.py` file here has those of one area."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from attrs import field, frozen

from tests.workers.console.conftest import Browser


@frozen(kw_only=True)
class Case:
    """A request that is ready to be previewed.

    Attributes:
        path: its path below /api/v1.
        body: its body.
        shows: texts that the plan must contain.
        is_done: whether what those texts promise has happened. It must be false before.
        meanwhile: a change by somebody else that makes the plan stale. None only if no change can:
            the action only stops work, its body is the content, or it is a search.
        harmless: a change, such as progress, after which the plan must still be accepted.
        only_stops: whether the action is accepted with any token.
    """

    path: str
    body: dict[str, Any] = field(factory=dict)
    shows: tuple[str, ...]
    is_done: Callable[[], object]
    meanwhile: Callable[[], object] | None
    harmless: Callable[[], object] = lambda: None
    only_stops: bool = False


@frozen
class Scenario:
    """Sets up a case for an operation, in a console that has the application `app`."""

    name: str
    operation: str
    set_up: Callable[[Browser], AbstractContextManager[Case]]
    app: Any


SCENARIOS: list[Scenario] = []


def scenario(operation: str, app: Any = None) -> Callable[..., Any]:
    """Register a generator function that takes a `Browser` and yields one `Case`."""

    def register(set_up: Callable[[Browser], Iterator[Case]]) -> Any:
        SCENARIOS.append(Scenario(set_up.__name__, operation, contextmanager(set_up), app))
        return set_up

    return register
