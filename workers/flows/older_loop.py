"""The iterators of `flow.loop`.

A round is saved when the next one begins. So the last one is always replayed, and the code after
the loop finds the variables that it has set.

For `months = flow.loop(items, state=...)`:

- Only `months.state` survives a round, and only under that name. A loop whose code visibly adds to
  another variable is refused. The job is suspended if a round changes the object that was given as
  `state`, the state of an outer loop, or an object that is read after the loop;
  `coord job resolve ID same` accepts that loss. The test kit reports both, and detects other lost
  values if they change the last replay of the test.
- A replay skips the items of finished rounds, and is suspended if they have changed. Skipping a
  `range` takes no time.
- The state keeps its classes. `kind=list[Page]` converts it to that type instead.
"""

import itertools
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, NoReturn

from coord.errors import Misuse
from coord.workers.flows.digests import digest_of
from coord.workers.flows.errors import Unkeepable
from coord.workers.flows.identity import Hasher
from coord.workers.flows.loop_syntax import carried_variables, lines_of, loops_around, read_after
from coord.workers.flows.ordered_sets import in_stable_order
from coord.workers.flows.repeat import OuterValues
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.effects import Effects
from coord.workers.flows.replay.loops import OWN_CLASSES, Loops, OpenLoop
from coord.workers.flows.source import calling_frame, line_text
from coord.workers.values.classes import SCALARS


class _Rounds[T]:
    """The state and checks that `Loop` and `AsyncLoop` share."""

    def __init__(
        self,
        loops: Loops,
        task_calls: Callable[[], TaskCalls],
        drive: Callable[[Effects[Any]], Any],
        items: Iterable[T] | None,
        state: Any,
        kind: Any,
    ) -> None:
        if not isinstance(items, Iterable | None):
            raise Misuse(f"flow.loop({items!r:.100}): give it items, such as range(12), or nothing")
        self.state = state
        self._loops = loops
        self._task_calls = task_calls
        self._drive = drive
        self._items: Iterable[Any] = range(2**63) if items is None else items
        self._kind = kind or OWN_CLASSES
        self._is_used = False

    def _begin(self) -> Effects[tuple[OpenLoop, Iterator[T]]]:
        """Return the loop, and the items of the rounds that are not finished."""
        if self._is_used:
            raise Misuse("a flow.loop can be iterated only once; call flow.loop again")
        self._is_used = True
        self._refuse_carried_variables()
        self._outer = self._watch_variables()
        with suppress(Unkeepable):  # which matters only if there is a second round
            self.state = self._loops.copy(self.state, OWN_CLASSES, "flow.loop")[0]
        loop = yield from self._loops.begin(self._task_calls(), self.state, self._kind, "loop")
        self.state = loop.position
        items = self._items
        if isinstance(items, range):
            self._loops.check_items(loop, digest_of((items.start, items.step)))
            return loop, iter(items[loop.round :])  # type: ignore[arg-type]
        remaining_items = iter(
            in_stable_order(items) if isinstance(items, set | frozenset) else items
        )
        digest = legacy_digest = b""
        for item in itertools.islice(remaining_items, loop.round):
            digest = _extend_digest(digest, item)
            legacy_digest = digest_of((legacy_digest, item)) if loop.is_legacy else b""
        self._loops.check_items(loop, digest, legacy_digest)
        return loop, _hash_while_iterating(loop, remaining_items)

    def _save(self, loop: OpenLoop) -> Effects[None]:
        """Save the state after a round, first checking that no outer variable has changed."""
        if name := self._outer.changed():
            self._loops.confirm_loss(loop, name)
        self.state = yield from self._loops.save(self._task_calls(), self.state, loop)

    def _watch_variables(self) -> OuterValues:
        """Watch the initial state, other loops' states, and objects read after the loop."""
        frame = calling_frame()
        code = frame.f_code
        enclosing_loops = loops_around(frame.f_code, frame.f_lineno)
        read_later = (
            read_after(code, lines_of(enclosing_loops[-1]).stop) if enclosing_loops else set()
        )
        watched = {
            name: value
            for name, value in frame.f_locals.items()
            if name not in code.co_freevars and type(value) not in SCALARS and value is not self
            if name in read_later or value is self.state or isinstance(value, _Rounds)
        }

        def read() -> dict[str, object]:
            current_locals = calling_frame().f_locals
            still_bound = (
                (name, variable)
                for name, variable in watched.items()
                if current_locals.get(name) is variable
            )
            return dict(
                (f"{name}.state", variable.state)
                if isinstance(variable, _Rounds)
                else (name, variable)
                for name, variable in still_bound
            )

        return OuterValues(read)

    @staticmethod
    def _refuse_carried_variables() -> None:
        """Raise Misuse if the calling loop carries a local variable from round to round."""
        frame = calling_frame()
        code = frame.f_code
        for statement in loops_around(code, frame.f_lineno)[-1:]:
            for name, number in carried_variables(code, statement).items():
                if name in code.co_varnames + code.co_cellvars:
                    raise Misuse(
                        f"a replay skips the finished rounds of flow.loop, and would lose what "
                        f"{line_text(code.co_filename, number)} leaves in `{name}`. Use "
                        "flow.repeat, or keep it in `loop.state` and change it only by that name"
                    )


def _extend_digest(digest: bytes, item: object) -> bytes:
    return digest_of((digest, Hasher().parts({"": item})))


def _hash_while_iterating[T](loop: OpenLoop, items: Iterator[T]) -> Iterator[T]:
    """Yield items, adding each to the loop's digest when its round has finished."""
    for item in items:
        digest = _extend_digest(loop.progress.items, item)  # before the round can change the item
        yield item
        loop.progress.items = digest


class Loop[T](_Rounds[T]):
    """The rounds of `Flow.loop`; `state` is saved between them."""

    def __iter__(self) -> Iterator[T]:
        loop, items = self._drive(self._begin())
        for number, item in enumerate(items):
            if number:
                self._drive(self._save(loop))
            yield item


class AsyncLoop[T](_Rounds[T]):
    """The rounds of `AsyncFlow.loop`; `state` is saved between them."""

    _begun: tuple[OpenLoop, Iterator[T]] | None

    def __iter__(self) -> NoReturn:
        raise Misuse("in an async def, write `async for` with flow.loop")

    def __aiter__(self) -> AsyncIterator[T]:
        self._begun = None
        return self

    async def __anext__(self) -> T:  # a generator would be closed by a task, at any time
        begun = self._begun
        loop, items = self._begun = begun or await self._drive(self._begin())
        for item in items:
            if begun:
                await self._drive(self._save(loop))
            return item
        raise StopAsyncIteration
