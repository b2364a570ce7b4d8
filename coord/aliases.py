"""Converts the durations that programs pass into the numbers that coord computes with and stores.

Functions and options take a `Duration`, under a name such as `timeout`. Inside coord and in stored
data, a duration is a number whose name ends in its unit, such as `timeout_ms`. Records and files
accept both names for a field, and `alias_of` is the naming rule. Use these helpers:

    milliseconds, seconds    for an argument
    to_ms, to_seconds        for an optional argument
    Aliases                  for `**options`
    AliasedMeta, aliased     for the fields of a msgspec struct or an attrs class
    from_data                for the contents of a file or a request
"""

import functools
import inspect
import math
import re
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from typing import Any, cast, overload

import msgspec
import msgspec.inspect

from coord.errors import Misuse
lazy from coord.durations import parse_ms

Duration = timedelta | float | str
"""A `timedelta`, a number of seconds, or a string with units, such as "90s", "1h30m" or "2d"."""

ALIAS: Any = ...
"""The default of a field that declares an alias to type checkers."""


_WITH_UNIT = (timedelta, str)
_IRREGULAR = {
    "attempts_max": "max_attempts",
    "blocked_ms_max": "max_blocked",
    "catch_up_ms": "catch_up_window",
    "expires_ms": "expires_after",
    "for_ms": "duration",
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
        return ms / 1000
    is_bool = isinstance(duration, bool)
    if is_bool or not isinstance(duration, int | float) or not -math.inf < duration < math.inf:
        allowed = 'a string with a unit such as "90s" or "6h", a timedelta or a number of seconds'
        detail = f"{name} must be {allowed}, got {duration!r:.100}"
        raise Misuse(detail)
    return duration


def milliseconds(name: str, duration: object) -> int:
    """Return a Duration in the nearest whole milliseconds; see `seconds`.

    Only zero gives 0, because that often means "no limit".
    """
    whole, fraction = divmod(number := seconds(name, duration), 1)
    # A nonzero duration that rounds to 0 becomes 1 or -1.
    return int(whole) * 1000 + round(fraction * 1000) or (number > 0) - (number < 0)


@overload
def to_ms(name: str, duration: Duration | None) -> int | None: ...
@overload
def to_ms[T](name: str, duration: Duration | None, default_ms: T) -> int | T: ...
def to_ms(name: str, duration: Duration | None, default_ms: object = None) -> object:
    """Like `milliseconds`, but None gives the default, and `math.inf` is returned as it is."""
    if duration is None:
        return default_ms
    return duration if duration == math.inf else milliseconds(name, duration)


@overload
def to_seconds(name: str, duration: Duration | None) -> float | None: ...
@overload
def to_seconds(name: str, duration: Duration | None, default_s: float) -> float: ...
def to_seconds(
    name: str, duration: Duration | None, default_s: float | None = None
) -> float | None:
    """Like `seconds`, but None gives the default, and `math.inf` is returned as it is."""
    if duration is None:
        return default_s
    return math.inf if duration == math.inf else seconds(name, duration)


def _given_twice(name: str) -> Misuse:
    return Misuse(f"{name} is given twice, under two different argument names; pass only one")


def _refuse_bare_number(called: str, keyword: str, value: object) -> None:
    """Raise TypeError for a number by position, unless it is the same in every unit.

    Until 0.11.0, such a number meant milliseconds. Read as seconds, it would let a lease of ten
    seconds keep a dead holder's lock for hours.
    """
    if isinstance(value, int | float) and value not in (0, math.inf):
        raise TypeError(
            f"{called}: the duration {value} has no unit; write {keyword}={value} for seconds, "
            f"or {keyword}={value / 1000:.15g} for {value} milliseconds"
        )


def refuses_bare_ms[F: Callable[..., Any]](keyword: str) -> Callable[[F], F]:
    """Let a function take the duration `keyword` by position only if it has a unit.

    The duration is the last positional parameter, or else the first keyword-only one.
    """

    def decorate(function: F) -> F:
        at = function.__code__.co_varnames.index(keyword)
        called = function.__qualname__.removesuffix(".__init__")

        def call(*args: Any, **kwargs: Any) -> Any:
            if len(args) <= at:
                return function(*args, **kwargs)
            _refuse_bare_number(called, keyword, args[at])
            return function(*args[:at], *args[at + 1 :], **{keyword: args[at]}, **kwargs)

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            return await (function if len(args) <= at else call)(*args, **kwargs)

        wrapper = call_async if inspect.iscoroutinefunction(function) else call
        return cast("F", functools.wraps(function)(wrapper))

    return decorate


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

    def refuse_field_names(self, given: Iterable[str]) -> None:
        """Raise Misuse if options use the name of a field instead of its alias."""
        for name in given:
            if name in self._names and (alias := alias_of(name)):
                unit = ", which takes seconds, not milliseconds" if unit_of(name) == "ms" else ""
                raise Misuse(f"no option {name!r}; write {alias}{unit}")

    def resolve_positional(self, cls: type, given: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return a constructor's positional arguments with each duration in its field's unit.

        Raises:
            TypeError: a field in milliseconds is given as a bare number.
        """
        for at in self._positions:
            if at >= len(given):
                break
            name = self._names[at]
            if isinstance(given[at], _WITH_UNIT):
                given = (*given[:at], self._converters[name](name, given[at]), *given[at + 1 :])
            elif unit_of(name) == "ms":
                _refuse_bare_number(cls.__name__, str(alias_of(name)), given[at])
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


def aliased[T](cls: type[T]) -> type[T]:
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
    """Tell `copy` to rebuild a struct by keyword, as positional milliseconds are refused."""
    return functools.partial(type(struct), **msgspec.structs.asdict(struct)), ()


def from_data[T](data: object, kind: type[T]) -> T:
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
            raise Misuse(f"unknown field `{key}`; the valid fields are {known}")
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
        raise Misuse(detail)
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
