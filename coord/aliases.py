"""The standard spellings of arguments: `timeout` for `timeout_ms`, and `max_attempts`.

Inside coord and in stored data, a duration is a number whose name ends in its unit. Programs may
use the name without the unit, and pass a `Duration`. `alias_of` is the naming rule. Use these
helpers to apply it:

    to_ms, to_seconds        in a function that declares both arguments
    warns_of_bare_ms         to such a function, if it takes milliseconds by position
    Aliases                  to `**options`
    AliasedMeta, aliased     to the fields of a msgspec struct or an attrs class
    from_data                to the contents of a file or a request
"""

import functools
import inspect
import math
import re
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from typing import Any, TypeAlias, TypeVar, cast

import msgspec
import msgspec.inspect

from coord.durations import parse_ms
from coord.errors import ErrorCode, Misuse
from coord.unit_warning import looks_like_months, warn_of_bare_ms, warn_of_months

Duration: TypeAlias = timedelta | float | str
"""A `timedelta`, a number of seconds, or a string with units, such as "90s", "1h30m" or "2d"."""

ALIAS: Any = ...
"""The default of a field that declares an alias to type checkers."""

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])
N = TypeVar("N", bound=float | None)

_WITH_UNIT = (timedelta, str)
_IRREGULAR = {
    "attempts_max": "max_attempts",
    "blocked_ms_max": "max_blocked",
    "catch_up_ms": "catch_up_window",
    "expires_ms": "expires_after",
    "for_ms": "duration",
    "tries_max": "max_attempts",
    "wait_max_ms": "max_wait",
}


def alias_of(name: str) -> str | None:
    """Return the standard spelling of an argument or field; None if it has no other."""
    if name in _IRREGULAR:
        return _IRREGULAR[name]
    return name.rpartition("_")[0] if unit_of(name) else None


def unit_of(name: str) -> str:
    """Return "ms" or "s" for the name of a duration, and "" for any other."""
    stem, _, unit = name.removesuffix("_max").rpartition("_")
    return unit if stem and unit in ("ms", "s") and not stem.endswith("unix") else ""


def seconds(name: str, duration: object) -> float:
    """Return a Duration in seconds; its range is for the caller to check.

    Raises:
        Misuse: it is not a finite Duration; the message begins with `name`.
    """
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, str) and (ms := parse_ms(duration)) is not None:
        if looks_like_months(duration):
            detail = f"{name} {duration!r} is ambiguous; write m for minutes, or a month as 30d"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        return ms / 1000
    is_bool = isinstance(duration, bool)
    if is_bool or not isinstance(duration, int | float) or not -math.inf < duration < math.inf:
        allowed = 'a string with a unit such as "90s" or "6h", a timedelta or a number of seconds'
        detail = f"{name} must be {allowed}, got {duration!r:.100}"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return duration


def milliseconds(name: str, duration: object) -> int:
    """Return a Duration in the nearest whole milliseconds; see `seconds`.

    Only zero gives 0, because that often means "no limit".
    """
    whole, fraction = divmod(number := seconds(name, duration), 1)
    # A nonzero duration that rounds to 0 becomes 1 or -1.
    return int(whole) * 1000 + round(fraction * 1000) or (number > 0) - (number < 0)


def to_ms(
    name: str, duration: Duration | None, ms: N | timedelta | str, default: float | None = None
) -> N | int:
    """Return the milliseconds of two arguments, such as `timeout` and `timeout_ms`.

    Args:
        name: the name of the first.
        duration: its value; None if it was not given. `math.inf` is returned as it is.
        ms: the value of the second, which may be a `timedelta` or a string passed by position.
        default: the default of the second.

    Raises:
        Misuse: both were given, or the first is not a Duration.
    """
    if duration is None:
        if isinstance(ms, str) and parse_ms(ms) is None:
            return cast("N", ms)  # the caller rejects it under the name of the second argument
        return milliseconds(name, ms) if isinstance(ms, _WITH_UNIT) else ms
    converted = duration if duration == math.inf else milliseconds(name, duration)
    return cast("int", either(name, converted, ms, default))


def to_seconds(
    name: str, duration: Duration | None, s: N | timedelta | str, default: float | None = None
) -> N | float:
    """Like `to_ms`, for arguments such as `timeout` and `timeout_s`."""
    if duration is None:
        return seconds(name, s) if isinstance(s, _WITH_UNIT) else s
    converted = duration if duration == math.inf else seconds(name, duration)
    return cast("float", either(name, converted, s, default))


def either(name: str, value: T | None, other: T, default: object) -> T:
    """Like `to_ms`, for two spellings that need no conversion."""
    if value is not None and other != default:
        raise _given_twice(name)
    return other if value is None else value


def required(name: str, value: T | None) -> T:
    """Return the result of `to_ms` or `to_seconds`, where one of the arguments must be given.

    Raises:
        TypeError: neither was, as for any missing argument.
    """
    if value is None:
        raise TypeError(f"missing required argument: {name!r}")
    return value


def _given_twice(name: str) -> Misuse:
    return Misuse(
        f"{name} is given twice, under two different argument names; pass only one",
        ErrorCode.INVALID_OPTION,
    )


def warns_of_bare_ms(function: F) -> F:
    """Let a function warn of milliseconds by position, if it has a keyword for seconds.

    For a wrapper, the wrapped signature is used. Other functions are returned unchanged.
    """
    code = inspect.unwrap(function).__code__
    keywords = code.co_varnames[code.co_argcount : code.co_argcount + code.co_kwonlyargcount]
    positions = [
        (at, str(alias_of(name)))
        for at, name in enumerate(code.co_varnames[: code.co_argcount])
        if unit_of(name) == "ms" and alias_of(name) in keywords
    ]
    if not positions:
        return function
    [(at, keyword)] = positions
    called = function.__qualname__.removesuffix(".__init__")

    def call(*args: Any, **kwargs: Any) -> Any:
        if at < len(args):
            warn_of_bare_ms(called, keyword, args[at], sys._getframe(1))
        return function(*args, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        if at < len(args):
            warn_of_bare_ms(called, keyword, args[at], sys._getframe(1))
        return await function(*args, **kwargs)

    wrapper = call_async if inspect.iscoroutinefunction(function) else call
    return cast("F", functools.wraps(function)(wrapper))


class Aliases:
    """The standard spellings of some fields.

    Attributes:
        fields: the name of the field for each alias.
    """

    def __init__(self, names: Iterable[str]) -> None:
        self._names = tuple(names)
        self.fields = {
            alias: name
            for name in self._names
            if (alias := alias_of(name)) and alias not in self._names
        }
        self._converters: dict[str, Callable[[str, object], float]] = {
            name: milliseconds if unit == "ms" else seconds
            for name in self._names
            if (unit := unit_of(name))
        }
        self._positions = [at for at, name in enumerate(self._names) if name in self._converters]

    def resolve(self, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return keyword arguments in the names and units of the fields; others stay as they are.

        Raises:
            Misuse: a field is given in both spellings, or a duration is invalid.
        """
        resolved = {}
        for key, value in given.items():
            if key not in self.fields and not isinstance(value, timedelta):
                resolved[key] = value
                continue
            name = self.fields.get(key, key)
            if name != key and name in given:
                raise _given_twice(key)
            convert = self._converters.get(name)
            resolved[name] = value if convert is None or value is None else convert(key, value)
        return resolved

    def resolve_positional(self, cls: type, given: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return a constructor's positional arguments with each duration in its field's unit.

        Bare milliseconds stay, and the caller of that constructor is warned.
        """
        for at in self._positions:
            if at >= len(given):
                break
            name = self._names[at]
            if isinstance(given[at], _WITH_UNIT):
                given = (*given[:at], self._converters[name](name, given[at]), *given[at + 1 :])
            elif unit_of(name) == "ms":
                warn_of_bare_ms(cls.__name__, str(alias_of(name)), given[at], sys._getframe(2))
        return given

    def signature(self, plain: inspect.Signature) -> inspect.Signature:
        """Return a constructor's signature with the aliases, for `help` and completion."""
        added = (
            inspect.Parameter(alias, inspect.Parameter.KEYWORD_ONLY, default=ALIAS)
            for alias in self.fields
        )
        return plain.replace(parameters=[*plain.parameters.values(), *added])

    def add_properties(self, cls: type) -> None:
        """Make the fields of a class readable by their aliases, durations as `timedelta`."""
        for alias, name in self.fields.items():
            if not hasattr(cls, alias):
                doc = f"`{name}` as a timedelta." if unit_of(name) else f"The same as `{name}`."
                setattr(cls, alias, property(functools.partial(_read, name), doc=doc))


def _read(name: str, instance: object) -> object:
    value = getattr(instance, name)
    unit = unit_of(name)
    if value is None or not unit:
        return value
    return timedelta(milliseconds=value) if unit == "ms" else timedelta(seconds=value)


def aliased(cls: type[T]) -> type[T]:
    """Let an attrs class or a dataclass take and show its fields by their aliases too.

    For type checkers, the aliases are the fields of a base class that exists only for them.
    """
    plain = cls.__init__
    signature = inspect.signature(plain)
    aliases = Aliases(signature.parameters)

    @functools.wraps(plain)
    def init(*args: Any, **kwargs: Any) -> None:
        plain(*aliases.resolve_positional(cls, args), **aliases.resolve(kwargs))

    vars(init)["__signature__"] = aliases.signature(signature)
    cls.__init__ = init  # type: ignore[method-assign]
    aliases.add_properties(cls)
    return cls


class AliasedMeta(msgspec.StructMeta):
    """Does for a struct, which cannot have an `__init__`, what `aliased` does; the encoding stays.

    For type checkers, the struct declares `delay: Duration = ALIAS` under `if TYPE_CHECKING`.
    Decoding and `msgspec.structs.replace` know no aliases and cost nothing more, so code that runs
    for every job uses them instead of the constructor.
    """

    def __init__(cls, *args: Any, **kwargs: Any) -> None:
        cls._aliases = Aliases(cls.__struct_fields__)
        cls._aliases.add_properties(cls)
        cls.__reduce__ = _by_keywords  # type: ignore[method-assign, assignment]

    def __call__(cls, /, *args: Any, **kwargs: Any) -> Any:
        """Make an instance."""
        aliases = cls._aliases
        kwargs = kwargs and aliases.resolve(kwargs)
        return super().__call__(*aliases.resolve_positional(cls, args), **kwargs)

    @property
    def __signature__(cls) -> inspect.Signature:
        signature = cls._aliases.signature(super().__signature__)
        parameters = signature.parameters.values()
        public = [parameter for parameter in parameters if not parameter.name.startswith("_")]
        return signature.replace(parameters=public)


def _by_keywords(struct: msgspec.Struct) -> tuple[Callable[[], object], tuple[()]]:
    """Tell `copy` to rebuild a struct by keyword, as positional milliseconds would warn."""
    return functools.partial(type(struct), **msgspec.structs.asdict(struct)), ()


def from_data(data: object, kind: type[T]) -> T:
    """Like `msgspec.convert`, for what people write: see `resolved_names`, at any depth.

    A struct can refuse more in `_check_written`, which gets its data as written and as resolved.

    Raises:
        msgspec.ValidationError: the data is not of this type; the message names the place.
    """
    return msgspec.convert(resolved_data(data, kind), kind)


def resolved_data(data: object, kind: object) -> Any:
    """Return the data that `from_data` converts, which still tells what was left out."""
    return _resolve_aliases(data, _type_info(kind), "$")


def resolved_names(given: Mapping[Any, Any], fields: tuple[str, ...]) -> dict[str, Any]:
    """Return what people have written in the names and units of some fields.

    Names may be aliases, in any case and with hyphens. Durations may be texts, such as "5m".

    Raises:
        Misuse: a name is unknown or given twice, or a duration is invalid.
    """
    aliases = _aliases_of(fields)
    named = {}
    for key, value in given.items():
        name = key if key in fields else field_name(key)
        if name not in fields and name not in aliases.fields:
            known = ", ".join(alias_of(field) or field for field in fields)
            raise Misuse(
                f"unknown field `{key}`; the valid fields are {known}", ErrorCode.INVALID_OPTION
            )
        if name in named:
            raise _given_twice(name)
        is_duration = isinstance(value, str) and unit_of(aliases.fields.get(name, ""))
        named[name] = _seconds_in(name, value) if is_duration else value
    return aliases.resolve(named)


def field_name(written: object) -> str:
    """Return the name that people mean by "Max-Attempts"."""
    return str(written).strip().lower().replace("-", "_").replace(" ", "_")


def _seconds_in(name: str, text: str) -> float:
    if (ms := parse_ms(f"{text}s" if text.isdecimal() else text)) is None:
        detail = f"invalid {name} {text!r:.100}: write a duration such as 90s, 5m, 2h or 1d"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    warn_of_months(text)
    return ms / 1000


_type_info: Callable[[Any], msgspec.inspect.Type] = functools.cache(msgspec.inspect.type_info)
_aliases_of = functools.cache(Aliases)


def _resolve_aliases(data: object, kind: msgspec.inspect.Type | None, path: str) -> object:
    """Follow the type through the data, so that the keys of users' own values stay untouched."""
    match data, kind:
        case dict() | list(), msgspec.inspect.UnionType(types=choices):
            for choice in choices:
                data = _resolve_aliases(data, choice, path)
        case str() | float(), _:
            return _scalar(data, kind)
        case list() as items, msgspec.inspect.CollectionType(item_type=inner):
            return [_resolve_aliases(item, inner, f"{path}[{at}]") for at, item in enumerate(items)]
        case dict() as values, msgspec.inspect.DictType(value_type=inner):
            return {
                key: _resolve_aliases(field_value, inner, f"{path}.{key}")
                for key, field_value in values.items()
            }
        case dict() as values, msgspec.inspect.StructType(fields=fields, tag=tag) as struct:
            types: dict[str, Any] = {field.encode_name: field.type for field in fields}
            if struct.tag_field is not None:
                tags = [values[key] for key in values if field_name(key) == struct.tag_field]
                if [field_name(given_tag) for given_tag in tags] != [field_name(tag)]:
                    return data
                types[struct.tag_field] = msgspec.inspect.LiteralType((str(tag),))
            try:
                written, values = values, resolved_names(values, tuple(types))
                if check := getattr(struct.cls, "_check_written", None):
                    check(
                        {field_name(key): field_value for key, field_value in written.items()},
                        values,
                    )
            except Misuse as error:
                raise msgspec.ValidationError(f"{error} - at `{path}`") from None
            return {
                key: _resolve_aliases(values[key], types.get(key), f"{path}.{key}")
                for key in values
            }
    return data


def _scalar(data: object, kind: msgspec.inspect.Type | None) -> object:
    """Read a fixed word in any case, and a whole number that is quoted or ends in ".0"."""
    word = field_name(data)
    match kind:
        case msgspec.inspect.LiteralType(values=words) if word in words:
            return word
        case msgspec.inspect.EnumType(cls=members) if any(
            member.value == word for member in members
        ):
            return word
        case msgspec.inspect.IntType() if match := re.fullmatch(r"([0-9]{1,15})(\.0)?", word):
            return int(match[1])
    return data
