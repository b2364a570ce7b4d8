"""A batch function: takes the items of many jobs in one call, and returns an outcome for each.

Each job is run like any other, within its hooks and codecs. In place of a function it runs a
stand-in, which makes the job's item and then waits for the outcome of the common call.
"""

import asyncio
import contextvars
import inspect
import operator
import types
import typing
from collections.abc import Callable, Coroutine, Generator, Mapping, Sequence
from functools import cached_property, reduce
from typing import Any, NoReturn, Protocol, overload

from attrs import frozen

from coord.errors import Misuse
from coord.recipes.parts.timer import Timer
from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import Context, Running, part_of
from coord.workers.functions.function import JobType
from coord.workers.functions.hints import Hints, signature_of
from coord.workers.jobs.calls.checks import check_duration, check_whole
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.fleet.functions import Batching
lazy from coord.workers.values.pydantic_types import map_names_to_aliases

SIZE_MAX = 10_000
WAIT_MS_MAX = 3_600_000  # a worker holds the jobs meanwhile; a gate waits longer, in the store


Steps = Generator[object, object, object]
"""One job of a `def`: yields its item, is sent its result or thrown its error, and returns."""


class BadOutcomes(Exception):
    """A batch function did not return one outcome per job, in the same order as the jobs."""


class BatchSlot:
    """Passes one job's item to an async batch call, and the outcome back to the job."""

    def __init__(self) -> None:
        self.item: asyncio.Future[list[object]] = asyncio.get_running_loop().create_future()
        """A list, which is empty if the job has ended without an item."""
        self._outcome: object = None
        self._trace: types.TracebackType | None = None
        self._is_answered = asyncio.Event()

    def answer(self, outcome: object) -> None:
        """Resume the waiting job with a result or an exception."""
        self._outcome = outcome
        self._trace = outcome.__traceback__ if isinstance(outcome, BaseException) else None
        self._is_answered.set()

    async def take(self, item: object) -> object:
        """Submit an item and wait for the batch call; return its result or raise its error."""
        self.item.set_result([item])
        await self._is_answered.wait()
        if isinstance(self._outcome, BaseException):
            # Many jobs may get the same exception, whose traceback would grow with each.
            raise self._outcome.with_traceback(self._trace)
        return self._outcome


seat_here: contextvars.ContextVar[BatchSlot] = contextvars.ContextVar("seat")


class _BatchContext(Context):
    """The context of a whole call. It has no key, because a retry may combine other jobs."""

    @property
    def key(self) -> str:
        """Not available: raises Misuse, because a batch call has no idempotency key."""
        _raise_misuse(
            self.name, "ctx.key belongs to one job; make Context the first field of the item"
        )


@frozen
class BatchFunction:
    """A batch function as declared.

    Attributes:
        batching: when a call starts.
        signature: the arguments of one job, and the type of its result.
        item: builds the list item for one job from that job's arguments.
    """

    batching: Batching
    signature: Signature
    item: Callable[..., object]
    _function: Callable[..., object]
    _takes_context: bool
    _returns_nothing: bool
    _timer: Timer

    @property
    def is_async(self) -> bool:
        """Whether the batch function is an `async def`."""
        return inspect.iscoroutinefunction(self._function)

    async def stand_in(self, /, *args: object, **kwargs: object) -> object:
        """Build one job's item, and wait for its outcome from the shared async call."""
        return await seat_here.get().take(self.item(*args, **kwargs))

    def call(self, running: Running, items: list[object]) -> Any:
        """Call the batch function; return one outcome per item, or a coroutine for them.

        Raises:
            BadOutcomes: the function has returned anything else, or has reordered the items.
        """
        context = _BatchContext(running, self._timer)
        passed_items = list(items)  # the function may change the list
        context._is_coroutine = self.is_async
        with part_of(context):
            returned = self._function(*([context] if self._takes_context else ()), passed_items)
        if isinstance(returned, Coroutine):
            return self._await_outcomes(context, returned, items, passed_items)
        return self._check_outcomes(returned, items, passed_items)

    async def _await_outcomes(
        self,
        context: Context,
        coroutine: Coroutine[Any, Any, object],
        items: list[object],
        passed_items: list[object],
    ) -> Sequence[object]:
        with part_of(context):
            return self._check_outcomes(await coroutine, items, passed_items)

    def _check_outcomes(
        self, returned: object, items: list[object], passed_items: list[object]
    ) -> Sequence[object]:
        """Return the function's return value as one outcome per item, or raise BadOutcomes."""
        count = len(items)
        if returned is None and self._returns_nothing:
            return [None] * count
        if getattr(returned, "ndim", 0) and callable(tolist := getattr(returned, "tolist", None)):
            returned = tolist()  # an array, with a row for each job
        if not isinstance(returned, list | tuple):
            description = "None" if returned is None else f"a {type(returned).__name__}"
            detail = (
                "return a list with one outcome for each job, or annotate the function with "
                "`-> None`"
            )
            raise BadOutcomes(f"the function returned {description} for {count} jobs; {detail}")
        if len(returned) != count:
            raise BadOutcomes(f"the function returned {len(returned)} outcomes for {count} jobs")
        if _is_reordered(items, passed_items) and any(
            outcome is not returned[0] for outcome in returned
        ):
            detail = "so the outcomes cannot be matched to the jobs; sort a copy"
            raise BadOutcomes(f"the function has reordered its list of {count} jobs, {detail}")
        return returned


def _is_reordered(items: list[object], passed_items: list[object]) -> bool:
    """Tell whether a list has the same objects in another order."""
    original_ids = list(map(id, items))
    current_ids = list(map(id, passed_items))
    return original_ids != current_ids and sorted(original_ids) == sorted(current_ids)


def checked_batching(size: int, wait_ms: int, order: Order | None) -> Batching:
    """Validate the size and waiting time of a batch, and return them as a `Batching`.

    Raises:
        Misuse: a number is out of range, or all jobs have the same order key.
    """
    check_whole("size", size, 1, SIZE_MAX)
    check_duration("wait", wait_ms, 0, WAIT_MS_MAX)
    if order is not None and "{" not in order.key and size > 1:
        detail = "jobs with one order key run one at a time, so they never share a call"
        advice = "use a template such as 'account.{id}'"
        raise Misuse(f"order {order.key!r:.100}: {detail}; {advice}")
    return Batching(size, wait_ms)


def batch_function(
    name: str,
    function: Callable[..., object],
    item: Callable[..., object],
    batching: Batching,
    timer: Timer,
) -> BatchFunction:
    """Return a checked batch function.

    Raises:
        Misuse: the function does not take one list, the arguments of `item` are unknown, or one of
            the two takes a flow.
    """
    function_signature = signature_of(function)
    hints = _OutcomeHints(name, function, function_signature)
    parameters = list(function_signature.parameters.values())
    takes_context = bool(parameters) and hints.means(parameters[0].name, Context)
    try:
        signature_of(item)
    except TypeError, ValueError:
        _raise_misuse(
            name, f"cannot read the signature of {item!r:.100}; use a class such as a dataclass"
        )
    if inspect.iscoroutinefunction(item):
        _raise_misuse(name, "the item type must be a class or a `def`, not an `async def`")
    signature = _ItemSignature(name, item, hints)
    if signature.flow is not None or any(hints.flow(parameter.name) for parameter in parameters):
        _raise_misuse(
            name,
            "a durable function cannot be a batch function, because its journal belongs to one job",
        )
    try:
        function_signature.bind(*[None] * (1 + takes_context))
    except TypeError:
        _raise_misuse(name, "a batch function takes one list, which may follow a Context")
    return BatchFunction(
        batching=batching,
        signature=signature,
        item=item,
        function=function,
        takes_context=takes_context,
        returns_nothing=hints.returns_nothing,
        timer=timer,
    )


def _raise_misuse(name: str, detail: str) -> NoReturn:
    raise Misuse(f"job {name}: {detail}") from None


class _OutcomeHints(Hints):
    """The hints of a batch function; its "return" is the result of one job."""

    @property
    def returns_nothing(self) -> bool:
        """Whether the batch function is annotated with `-> None`."""
        return self._written.get("return", Any) in (None, "None")

    def _resolve(self, name: str) -> Any:
        """Evaluate an annotation; for "return", give the list's item type without exceptions."""
        hint = super()._resolve(name)
        if name != "return" or self.returns_nothing:
            return hint
        if typing.get_origin(hint) not in (list, Sequence) or not typing.get_args(hint):
            return Any
        (outcome,) = typing.get_args(hint)
        is_union = typing.get_origin(outcome) in (typing.Union, types.UnionType)
        kinds = typing.get_args(outcome) if is_union else (outcome,)
        results = [kind for kind in kinds if not _is_exception_class(kind)]
        return reduce(operator.or_, results) if results else Any


def _is_exception_class(hint: object) -> bool:
    is_class = isinstance(hint, type) and not isinstance(hint, types.GenericAlias)
    return is_class and issubclass(typing.cast(type, hint), BaseException)


class _ItemSignature(Signature):
    """The arguments that make an item, and the result that the batch function gives for it."""

    def __init__(self, name: str, item: Callable[..., object], outcomes: Hints) -> None:
        super().__init__(name, item)
        self._check_outcomes = outcomes
        self._item = item

    @cached_property
    def _aliases(self) -> dict[str, str]:
        """The parameters of a Pydantic class by field name. Its signature has only the aliases."""
        return {
            name: alias
            for name, alias in map_names_to_aliases(self._item).items()
            if alias in self._parameters and name not in self._parameters
        }

    def _with_aliases[T](self, named: Mapping[str, T]) -> Mapping[str, T]:
        """Return arguments under the names of their parameters, so that equal calls are equal."""
        if not (names := sorted(self._aliases.keys() & named.keys())):
            return named
        if twice := [name for name in names if self._aliases[name] in named]:
            alias = self._aliases[twice[0]]
            raise BadArguments(f"{self._name}: {twice[0]!r} is given twice, once as {alias!r}")
        return {self._aliases.get(name, name): value for name, value in named.items()}

    def bind_some(self, given: Mapping[str, object]) -> dict[str, object]:
        """Like `Signature.bind_some`, also for the field names of a Pydantic class."""
        return super().bind_some(self._with_aliases(given))

    def read(self, texts: Mapping[str, str]) -> dict[str, object]:
        """Like `Signature.read`, also for the field names of a Pydantic class."""
        return super().read(self._with_aliases(texts))

    def from_json(self, given: Mapping[str, object]) -> dict[str, object]:
        """Like `Signature.from_json`, also for the field names of a Pydantic class."""
        return super().from_json(self._with_aliases(given))

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, object]:
        """Like `Signature.bind`, with a hint for a caller who passes a finished item."""
        try:
            return super().bind(args, self._with_aliases(kwargs))
        except BadArguments as error:
            if args and type(args[0]) is self._item:
                hint = f"pass the fields of {type(args[0]).__name__} instead of an instance"
                raise BadArguments(f"{error.args[0]}; {hint}") from None
            raise

    @property
    def returns(self) -> Any:
        """The type of one job's result, taken from the batch function's return annotation."""
        return self._check_outcomes.find("return")

    @property
    def declared_result(self) -> Any:
        """The same type, even if nothing can check it."""
        return self._check_outcomes.declared("return")


type Taking[T, R] = Callable[[list[T]], R] | Callable[[Context, list[T]], R]
"""A batch function, with or without a context."""


class DeclaringBatch[**P, T](Protocol):
    """`@app.batch(...)`: takes a function, sync or async, and returns the job."""

    @overload
    def __call__[R](
        self, function: Taking[T, Coroutine[Any, Any, Sequence[R | BaseException]]]
    ) -> JobType[P, R]: ...
    @overload
    def __call__[R](self, function: Taking[T, Sequence[R | BaseException]]) -> JobType[P, R]: ...
    @overload
    def __call__(
        self, function: Taking[T, Coroutine[Any, Any, None] | None]
    ) -> JobType[P, None]: ...
