"""Blocking versions of asyncio objects, for programs that use threads.

A proxy wraps one object that runs on the client's event loop, in a background thread. Calling a
coroutine method through the proxy waits for its result. Arguments that are blocking clients,
sessions or proxies are unwrapped. A result that has coroutine methods, such as a hold or a
leadership, is wrapped in a proxy too.

Use `with` instead of `async with`, and `for` instead of `async for`. Guarantees and costs are the
same as for the asyncio object, except that waiting blocks the calling thread.

What breaks it: callbacks run on the client's thread, so they must be short and must not call the
client. They may read attributes.
"""

import asyncio
import functools
import importlib
import inspect
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from coord.client.blocking import Client, Session
from coord.client.concurrency.callbacks import check_callback, is_async
from coord.client.concurrency.portal import Portal
from coord.errors import Misuse
from coord.recipes import stm
from coord.recipes.parts.threads import calling_thread
from coord.recipes.view import View


def faces(package: str, homes: Mapping[str, str]) -> Callable[[str], type[BlockingProxy]]:
    """Return a module's `__getattr__` that provides the faces of a package's classes.

    Args:
        package: its full name.
        homes: for each class, the module below the package that defines it.
    """

    def find(name: str) -> type[BlockingProxy]:
        home = homes.get(name)
        if home is None:
            raise AttributeError(f"no blocking {name!r} in {package}")
        return face(getattr(importlib.import_module(f"{package}.{home}"), name))

    return find


@functools.cache
def face(recipe: Callable[..., object]) -> type[BlockingProxy]:
    """Return the blocking version of a recipe class.

    Its first argument is a blocking client or another blocking recipe.
    """
    if not isinstance(recipe, type):  # a function that makes one, or `Recipe[int]`
        return type("Face", (BlockingProxy,), {"__init__": _constructor(recipe)})
    is_ours = recipe.__module__.startswith(("coord.recipes.", "coord.workers."))
    package = ".".join(recipe.__module__.split(".")[:2])
    members: dict[str, object] = {
        "__doc__": recipe.__doc__,
        "__module__": f"{package}.blocking" if is_ours else __name__,
        "__init__": _constructor(recipe),
    }
    for name, member in vars(recipe).items():
        if name.startswith("_"):
            continue
        if inspect.isfunction(member):
            members[name] = _method(name, member)
        elif isinstance(member, property):
            members[name] = property(functools.partial(_read, name), doc=member.__doc__)
    bases = tuple(face(base) for base in recipe.__bases__ if base is not object)
    return type(recipe.__name__, bases or (BlockingProxy,), members)


def wrap(portal: Portal, target: object, kind: type[BlockingProxy] | None = None) -> BlockingProxy:
    """Return the face of an existing object; `kind` replaces its blocking class."""
    recipe: type = type(target)
    proxy = object.__new__(kind or face(recipe))
    BlockingProxy.__init__(proxy, portal, target)
    return proxy


def transact[T](
    client: Client,
    work: Callable[[BlockingProxy], T],
    isolation: stm.Isolation = stm.Isolation.SERIALIZABLE_SNAPSHOT,
    *,
    max_attempts: int | None = None,
) -> T:
    """Run `work` as one transaction, on its own thread; see `coord.recipes.stm.transact`."""
    check_callback("work", work)
    portal = client._portal

    async def bridged(transaction: stm.Transaction) -> T:
        return await asyncio.to_thread(work, wrap(portal, transaction))

    return portal.run(stm.transact(client._client, bridged, isolation, max_attempts=max_attempts))


class BlockingProxy:
    """The blocking version of one object: the same names, but calls wait for their results.

    This module also calls a proxy the "face" of its object. The `Portal` runs coroutines on the
    client's thread and waits for them.
    """

    def __init__(self, portal: Portal, target: Any) -> None:
        self._made_on = portal
        self._target = target

    @property
    def _portal(self) -> Portal:
        """The client's thread. After a fork, objects that survive forks use the child's thread."""
        if getattr(self._target, "_outlives_fork", False) and self._made_on.is_inherited:
            if isinstance(self._target, View):
                self._target._notice_fork()
            self._made_on = self._made_on.find_current()
        return self._made_on

    def __repr__(self) -> str:
        return f"<blocking {type(self._target).__name__}>"

    def __dir__(self) -> list[str]:
        return [*{*super().__dir__(), *(name for name in dir(self._target) if name[0] != "_")}]

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if callable(getattr(type(self._target), name, None)):
            return functools.partial(_call, self._portal, self._target, name)
        return _read(name, self)

    def __enter__(self) -> BlockingProxy:
        entered = self._portal.run(self._target.__aenter__())
        return self if entered is self._target else wrap(self._portal, entered)

    def __exit__(self, *error: Any) -> None:
        # In a forked child, `_portal` counts as a use of a view, which lets it join an election.
        portal = self._made_on.find_current() if isinstance(self._target, View) else self._portal
        if portal.alive:
            portal.run(self._target.__aexit__(*error))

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


def _constructor(recipe: Any) -> Callable[..., None]:
    @functools.wraps(recipe.__init__)
    def init(
        self: BlockingProxy, client: Client | BlockingProxy, /, *args: Any, **kwargs: Any
    ) -> None:
        async def create_target() -> Any:
            return recipe(_behind(client), *map(_behind, args), **_all_behind(kwargs))

        BlockingProxy.__init__(self, client._portal, client._portal.run(create_target()))

    return init


def _method(name: str, original: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(original, updated=())
    def method(self: BlockingProxy, /, *args: Any, **kwargs: Any) -> Any:
        return _call(self._portal, self._target, name, *args, **kwargs)

    return method


def _read(name: str, of: BlockingProxy) -> Any:
    """Read an attribute of the wrapped object on the client's thread."""

    def read() -> Any:
        attribute = getattr(of._target, name)
        # The client's thread goes on changing the keys of a view while the caller iterates.
        return dict(attribute) if isinstance(of._target, View) and name == "keys" else attribute

    async def read_there() -> Any:
        return read()

    portal = of._portal  # a callback, such as the condition of `until`, is already on its thread
    return _face(portal, read() if portal.is_running_here else portal.run(read_there()))


def _call(portal: Portal, target: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    """Call a method of the wrapped object on the client's thread, and wait for its result."""
    method = getattr(target, name)
    if getattr(method, "thread_safe", False) and portal.alive:
        return method(*args, **kwargs)
    if getattr(method, "calls_in_thread", False):
        args = tuple(_given_faces(portal, argument) for argument in args)
        kwargs = {key: _given_faces(portal, argument) for key, argument in kwargs.items()}

    thread = threading.current_thread()

    async def call() -> Any:
        calling_thread.set(thread)
        result = method(*map(_behind, args), **_all_behind(kwargs))
        return await result if inspect.iscoroutine(result) else result

    try:
        return _face(portal, portal.run(call()))
    except BaseException:
        until_done = getattr(method, "until_done", None)
        if until_done is not None and portal.alive and not portal.is_running_here:
            portal.run(until_done(target))
        raise


def _given_faces(portal: Portal, given: Any) -> Any:
    """Make a plain function receive faces as its arguments; return anything else as it is."""
    if not callable(given) or is_async(given) or inspect.isgeneratorfunction(given):
        return given
    return lambda *args: given(*(_face(portal.find_current(), argument) for argument in args))


def _behind(given: Any) -> Any:
    """Return the object that a blocking client, session or face stands for, or `given` itself."""
    match given:
        case Client():
            return given._client
        case Session() if given._portal.is_inherited:
            detail = "this session belongs to the parent process; create a new one"
            raise Misuse(detail)
        case Session():
            return given._session
        case BlockingProxy():
            return given._target
        case _:
            return given


def _all_behind(given: dict[str, Any]) -> dict[str, Any]:
    return {name: _behind(argument) for name, argument in given.items()}


def _face(portal: Portal, result: Any) -> Any:
    """Return a face for a result that lives on the client's event loop, else the result itself."""
    lives_there = inspect.isasyncgen(result) or isinstance(result, View) or has_waits(type(result))
    return wrap(portal, result) if lives_there else result


def has_waits(kind: type) -> bool:
    """Tell whether a class has coroutine methods."""
    return any(inspect.iscoroutinefunction(member) for member in vars(kind).values())
