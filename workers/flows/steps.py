"""Steps as the application gives them: their options, names, arguments, results and errors."""

import functools
import hashlib
import inspect
import os
import sys
import traceback
from collections.abc import Callable, Iterable
from typing import Any, TypedDict

import attrs
import msgspec

from coord import workers
from coord.errors import ErrorCode, Misuse
from coord.workers.app.arguments import Hints, from_plain, signature_of, to_plain
from coord.workers.child_protocol import sendable
from coord.workers.jobs.checks import ATTEMPTS_MAX, TIME_MS_MAX, check_backoff, check_whole
from coord.workers.jobs.job import RESULT_BYTES_MAX, Backoff
from coord.workers.jobs.names import check_name

ERROR_CHARS_MAX = 4_000
_MESSAGE_CHARS_MAX = 1_000
_OURS = (os.path.dirname(workers.__file__) + os.sep, os.path.dirname(__file__) + os.sep)
_PLAIN = (type(None), bool, int, float, str, bytes)
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder().decode


class StepChanges(TypedDict, total=False):
    """The fields of StepOptions, all of them optional."""

    key: str
    attempts_max: int
    backoff: Backoff
    no_retry_for: Iterable[type[BaseException]]
    hard_limit_ms: int
    lazy: bool
    strict: bool


def _classes(given: Any) -> tuple[type[BaseException], ...]:
    found = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in found):
        raise Misuse(f"no_retry_for {given!r:.100}: exception types", ErrorCode.INVALID_OPTION)
    return found


@attrs.frozen(kw_only=True)
class StepOptions:
    """The options of a step.

    Attributes:
        key: the name by which it is recorded; "" for that of its function.
        attempts_max: number of attempts before it raises StepFailed; None for that of the job.
        backoff: the waits between attempts; None for those of the job.
        no_retry_for: exception types that fail it at once, beside those of the job.
        hard_limit_ms: after so long, an attempt fails: a coroutine is cancelled, any other function
            is killed with its process. 0 for never.
        lazy: whether a crash may repeat it even after it has returned. Lazy steps in a row wait for
            no write.
        strict: whether other arguments than recorded end the job, instead of being logged.
    """

    key: str = ""
    attempts_max: int | None = None
    backoff: Backoff | None = None
    no_retry_for: tuple[type[BaseException], ...] = attrs.field(default=(), converter=_classes)
    hard_limit_ms: int = 0
    lazy: bool = False
    strict: bool = False

    def __attrs_post_init__(self) -> None:
        if self.key != "" and check_name("key", self.key).startswith("@"):
            raise Misuse(f"key {self.key!r}: it must not start with @", ErrorCode.INVALID_OPTION)
        if self.attempts_max is not None:
            check_whole("attempts_max", self.attempts_max, 1, ATTEMPTS_MAX)
        if self.backoff is not None:
            check_backoff(self.backoff)
        check_whole("hard_limit_ms", self.hard_limit_ms, 0, TIME_MS_MAX)


def step_options(given: StepChanges) -> StepOptions:
    """Return checked options.

    Raises:
        Misuse: an option does not exist, or its value is invalid.
    """
    known = attrs.fields_dict(StepOptions)
    for name in given.keys() - known.keys():
        detail = f"a step has no option {name!r}; there are {', '.join(known)}"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return StepOptions(**given)


@attrs.frozen
class Step:
    """A function with its arguments and options."""

    function: Callable[..., object]
    args: tuple[object, ...]
    kwargs: dict[str, object]
    options: StepOptions

    @property
    def label(self) -> str:
        """Its name without a count.

        Raises:
            Misuse: it has none.
        """
        function: object = self.function
        if not callable(function):
            given = type(function).__name__
            detail = f"a step needs a function, not a {given}: write flow.step(f, x), not f(x)"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        name: str = self.options.key or getattr(_inner(self.function), "__name__", "<")
        if name.startswith("<"):
            detail = f"{self.function!r:.200} has no name; give it one: flow.options(key=...)"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        return name

    @property
    def is_async(self) -> bool:
        """Whether its function is a coroutine function."""
        return inspect.iscoroutinefunction(inspect.unwrap(_inner(self.function)))

    @property
    def returns(self) -> Any:
        """The annotated type of its result; Any if there is none that can be checked."""
        function = _inner(self.function)
        function = getattr(function, "__func__", function)
        if not inspect.isfunction(inspect.unwrap(function)):
            return Any
        return _hints(function).find("return")


def _inner(function: Callable[..., object]) -> Callable[..., object]:
    while isinstance(function, functools.partial):
        function = function.func
    return function


@functools.lru_cache(maxsize=1024)
def _hints(function: Callable[..., object]) -> Hints:
    return Hints(getattr(function, "__name__", ""), function, signature_of(function))


class BadValue(Exception):
    """A value cannot be recorded, or is not of the expected type; the message says why."""


def encode_value(value: object) -> bytes:
    """Return a value as it is recorded.

    Raises:
        BadValue: it has no plain form, or is too large.
    """
    try:
        encoded = _pack(value if type(value) in _PLAIN else to_plain(value))
    except Exception as error:  # noqa: BLE001 - the value's own code may raise anything
        raise BadValue(message_of(error)) from None
    if len(encoded) > RESULT_BYTES_MAX:
        raise BadValue(
            f"it takes {len(encoded)} bytes; {RESULT_BYTES_MAX} are allowed: "
            "store it elsewhere, and keep where"
        )
    return encoded


def decode_value(encoded: bytes, kind: Any = Any) -> Any:
    """Return a recorded value as the type `kind`.

    Raises:
        BadValue: it is of another type.
    """
    plain = _unpack(encoded)
    if kind is Any or (type(plain) is kind and kind in _PLAIN):
        return plain
    try:
        return from_plain(plain, kind)
    except msgspec.ValidationError as error:
        raise BadValue(message_of(error)) from None


def _comparable(found: object) -> object:
    try:
        return to_plain(found)
    except TypeError:  # such as a connection, which is another one at each replay
        return type(found).__name__


_pack_sorted = msgspec.msgpack.Encoder(enc_hook=_comparable, order="deterministic").encode


def digest_of(arguments: object) -> bytes:
    """Return a hash of arguments that is the same in every process; b"" if there is none."""
    try:
        return hashlib.blake2b(_canonical(arguments), digest_size=8).digest()
    except Exception:  # noqa: BLE001 - arguments of steps need not be encodable
        return b""


def _canonical(value: object) -> bytes:
    try:
        return _pack_sorted(value)
    except (TypeError, OverflowError):  # keys that are no texts, mixed sets, very large numbers
        if isinstance(value, dict):
            return _pack(sorted(map(_canonical, value.items())))
        if isinstance(value, set | frozenset):
            return _pack(sorted(map(_canonical, value)))
        if isinstance(value, list | tuple):
            return _pack(list(map(_canonical, value)))
        if isinstance(value, int):
            return _pack(hex(value))
        raise


def calling_line() -> str:
    """Return the innermost line of the application on the stack, as FILE:LINE."""
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_code.co_filename.startswith(_OURS):
        frame = frame.f_back
    return sendable(f"{os.path.basename(frame.f_code.co_filename)[-100:]}:{frame.f_lineno}")


def message_of(error: BaseException) -> str:
    """Return the start of the message of an exception, even if its own code fails."""
    try:
        return sendable(str(error)[:_MESSAGE_CHARS_MAX])
    except Exception:  # noqa: BLE001 - user code
        return f"({type(error).__name__} has no text)"


def trace_of(error: BaseException) -> str:
    """Return the end of the traceback of an exception, with the frames of the application."""
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if not frame.filename.startswith(_OURS)]
    stack = sendable("".join(traceback.format_list(own)))[-ERROR_CHARS_MAX + _MESSAGE_CHARS_MAX :]
    said = f"{type(error).__name__}: {message_of(error)}".removesuffix(": ")
    return f"Traceback (most recent call last):\n{stack}{said}" if own else said
