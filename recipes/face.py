"""Blocking versions of asyncio objects, for programs that use threads.

A face stands for one object that lives on the client's event loop, which has a thread of its own.
Calling a coroutine method of the face waits for its result. Arguments that are blocking clients,
sessions or faces are replaced by the objects they stand for. A result that has coroutine methods,
such as a hold or a leadership, gets a face too. `with` stands for `async with`, and `for` for
`async for`. Guarantees and costs are those of the asyncio object; in addition, a wait blocks the
calling thread.

What breaks it: callbacks run on the client's thread, so they must be short and must not call the
client.
"""

import asyncio
import functools
import importlib
import inspect
from collections.abc import Callable, Iterator, Mapping
from typing import Any, TypeVar

from coord.client.blocking import Client, Session
from coord.client.portal import Portal
from coord.recipes import stm
from coord.recipes.parts.threads import is_async

T = TypeVar("T")


def faces(package: str, homes: Mapping[str, str]) -> Callable[[str], Callable[..., "Face"]]:
    """Return a module's `__getattr__` that provides the faces of a package's classes.

    Args:
        package: its full name.
        homes: for each class, the module below the package that defines it.
    """

    def find(name: str) -> Callable[..., Face]:
        home = homes.get(name)
        if home is None:
            raise AttributeError(f"no blocking {name!r} in {package}")
        return face(getattr(importlib.import_module(f"{package}.{home}"), name))

    return find


def face(recipe: type) -> Callable[..., "Face"]:
    """Return a function that creates faces of a recipe, given a blocking client or a face."""
    return functools.wraps(recipe, updated=())(functools.partial(_make, recipe))


def transact(
    client: Client,
    work: Callable[["Face"], T],
    isolation: stm.Isolation = stm.Isolation.SERIALIZABLE_SNAPSHOT,
    *,
    tries_max: int = stm.TRIES_MAX,
) -> T:
    """Run `work` as one transaction, on its own thread; see `coord.recipes.stm.transact`."""
    portal = client._portal

    async def bridged(transaction: stm.Transaction) -> T:
        return await asyncio.to_thread(work, Face(portal, transaction))

    return portal.run(stm.transact(client._client, bridged, isolation, tries_max=tries_max))


class Face:
    """The blocking version of one object: the same names, but calls wait for their results."""

    def __init__(self, portal: Portal, target: Any) -> None:
        self._portal = portal
        self._target = target

    def __repr__(self) -> str:
        return f"<blocking {type(self._target).__name__}>"

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if callable(getattr(type(self._target), name, None)):
            return functools.partial(_call, self._portal, self._target, name)

        async def read() -> Any:
            return getattr(self._target, name)

        return _face(self._portal, self._portal.run(read()))

    def __enter__(self) -> "Face":
        entered = self._portal.run(self._target.__aenter__())
        return self if entered is self._target else Face(self._portal, entered)

    def __exit__(self, *error: Any) -> None:
        if self._portal.alive:
            self._portal.run(self._target.__aexit__(*error))

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        async def step() -> tuple[bool, Any]:
            # A StopAsyncIteration cannot be passed on by a future.
            try:
                return True, await anext(self._target)
            except StopAsyncIteration:
                return False, None

        more, item = self._portal.run(step())
        if not more:
            raise StopIteration
        return _face(self._portal, item)


def _make(recipe: type, client: Client | Face, /, *args: Any, **kwargs: Any) -> Face:
    portal = client._portal

    async def made() -> Any:
        return recipe(_behind(client), *map(_behind, args), **_all_behind(kwargs))

    return Face(portal, portal.run(made()))


def _call(portal: Portal, target: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    method = getattr(target, name)
    if getattr(method, "calls_in_thread", False):
        args = tuple(_given_faces(portal, each) for each in args)
        kwargs = {key: _given_faces(portal, each) for key, each in kwargs.items()}

    async def call() -> Any:
        result = method(*map(_behind, args), **_all_behind(kwargs))
        return await result if inspect.iscoroutine(result) else result

    return _face(portal, portal.run(call()))


def _given_faces(portal: Portal, given: Any) -> Any:
    """Make a plain function receive faces as its arguments; return anything else as it is."""
    if not callable(given) or is_async(given):
        return given
    return lambda *args: given(*(_face(portal, each) for each in args))


def _behind(given: Any) -> Any:
    """Return the object that a blocking client, session or face stands for, or `given` itself."""
    match given:
        case Client():
            return given._client
        case Session():
            return given._session
        case Face():
            return given._target
        case _:
            return given


def _all_behind(given: dict[str, Any]) -> dict[str, Any]:
    return {name: _behind(each) for name, each in given.items()}


def _face(portal: Portal, result: Any) -> Any:
    """Return a face for a result that lives on the client's event loop, else the result itself."""
    return Face(portal, result) if inspect.isasyncgen(result) or has_waits(type(result)) else result


def has_waits(kind: type) -> bool:
    """Tell whether a class has coroutine methods."""
    return any(inspect.iscoroutinefunction(member) for member in vars(kind).values())
