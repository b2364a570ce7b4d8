"""Checks the arguments of a job function against its signature, and converts them."""

import inspect
import typing
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from enum import Enum
from functools import cached_property
from typing import Any
lazy import logging

import msgspec

from coord.errors import Misuse
from coord.workers.errors import BadArguments
from coord.workers.functions.context import Context, body_here, is_replaying
from coord.workers.functions.hints import FlowClass, Hints, signature_of
from coord.workers.jobs.errors import RefusedValue
lazy from coord.workers.functions.call import Defaults, SetArguments
lazy from coord.workers.jobs.fields.depth import (
    TOO_DEEP,
)
lazy from coord.workers.jobs.fields.type_notes import (
    OptionalNote,
    SentObject,
    TypeNode,
    encode_note,
    has_sent_objects,
    notes_of,
    warn_of_lost_types,
    with_argument_notes,
)
lazy from coord.workers.values.allowed_classes import allowed_by, class_name
lazy from coord.workers.values.class_traits import (
    digest_of_annotation,
    has_validators,
    union_runs_code,
)
lazy from coord.workers.values.classes import SCALARS, zone_name_of
lazy from coord.workers.values.conversion import convert
lazy from coord.workers.values.note_reader import UNREAD, read_with_note
lazy from coord.workers.values.note_writer import UNKNOWN, NoteWriter
lazy from coord.workers.values.plain import (
    decode_custom_type,
    from_plain,
    sort_sets,
    to_checked_plain,
    to_plain,
)
lazy from coord.workers.values.pydantic_types import validator_of
lazy from coord.workers.values.rounding import leaves

_SCALAR_TYPES = frozenset({bool, int, float, str, bytes})
_Kind = inspect.Parameter
_NONE_NOTED: Mapping[str, object] = frozendict()


class Signature:
    """The arguments of one job function, without a first parameter of type Context.

    Arguments are sent by name and in plain form. If its annotated type can be restored, an argument
    is checked, and converted back for the function. Other arguments are not checked.
    """

    def __init__(
        self, name: str, function: Callable[..., object], flow_class: FlowClass | None = None
    ) -> None:
        self._name = name
        self.doc = (inspect.getdoc(function) or "") if inspect.isroutine(function) else ""
        """The docstring of the function."""
        signature = signature_of(function)
        self._hints = Hints(name, function, signature)
        parameters = list(signature.parameters.values())
        self.flow = self._hints.flow(parameters[0].name, flow_class) if parameters else None
        """The flow class of the first parameter; None unless the function is durable."""
        self.takes_context = self.flow is not None or (
            bool(parameters) and self._hints.means(parameters[0].name, Context)
        )
        if self.takes_context:
            del parameters[0]
        for parameter in parameters:
            self._check_parameter(parameter)
        self._parameters = {parameter.name: parameter for parameter in parameters}
        self._signature = inspect.Signature(parameters)
        self._names = tuple(self._parameters)
        self._positional_names = _list_positional_names(parameters)
        keyword_kinds = (_Kind.POSITIONAL_OR_KEYWORD, _Kind.KEYWORD_ONLY)
        self._takes_names = all(parameter.kind in keyword_kinds for parameter in parameters)
        self._required = {
            parameter.name for parameter in parameters if parameter.default is _Kind.empty
        }
        self._kwargs_name = next(
            (parameter.name for parameter in parameters if parameter.kind is _Kind.VAR_KEYWORD), ""
        )
        self._warned: set[str] = set()
        self._plain_names: set[str] = set()
        """The parameters whose annotations are known to have only plain types."""
        self._has_plain_result = False
        self._with_number_sets: set[str] = set()
        """The arguments that have contained a set of numbers or UUIDs in some call."""

    @property
    def returns(self) -> Any:
        """The annotated return type of the function; Any if nothing can check it."""
        return self._hints.find("return")

    @property
    def declared_result(self) -> Any:
        """The annotated return type, even if nothing can check it."""
        return self._hints.declared("return")

    @property
    def parameters(self) -> tuple[inspect.Parameter, ...]:
        """The function's parameters, with the annotations that are used to check them."""
        return tuple(
            parameter.replace(annotation=self._hints.find(parameter.name))
            for parameter in self._parameters.values()
        )

    @cached_property
    def defaults(self) -> Defaults:
        """The defaults of the function's parameters in plain form; only those that have one."""
        defaults = {}
        for name, parameter in self._parameters.items():
            if parameter.default is not _Kind.empty:
                with suppress(TypeError, ValueError, OverflowError, RecursionError):
                    plain = to_checked_plain(parameter.default)
                    sort_sets(parameter.default, plain, sorts_numbers=True)
                    defaults[name] = plain
        return defaults

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, object]:
        """Return arguments by name and in plain form, without defaults, which the worker adds.

        Raises:
            BadArguments: an argument does not match; the message names it.
        """
        if self._positional_names and not kwargs and len(args) == len(self._positional_names):
            return self.bind_some(dict(zip(self._positional_names, args, strict=True)))
        if self._takes_names and not args and tuple(kwargs) == self._names:
            return self.bind_some(kwargs)
        return self.bind_some(self._bind_by_name(args, kwargs))

    def bind_some(self, given: Mapping[str, object]) -> dict[str, object]:
        """Check named arguments and return them in plain form, allowing missing ones."""
        plain = dict(given)
        hints = self._hints.found
        # Convert to plain form. A scalar of exactly the annotated type needs no further work.
        converted_names = []
        for name, value in given.items():
            kind = type(value)
            if kind not in _SCALAR_TYPES or hints.get(self._get_parameter_name(name)) is not kind:
                plain[name] = self._to_plain_argument(name, value)
                converted_names.append(name)
        # Validate by converting back, and write type notes, which record what the plain form loses.
        notes = {}
        for name in converted_names:
            # The plain form of most dicts and lists is restored to an equal value.
            if name in self._plain_names and _is_equal(
                self._restore_argument(name, plain[name]), given[name]
            ):
                continue
            note = self.write_note(name, given[name], plain[name])
            self._check_argument(name, plain[name], note)
            if note:
                notes[name] = note
        if not self._with_number_sets:
            return with_argument_notes(plain, notes) if notes else plain
        # Version 0.7.0 did not sort sets of numbers, and stored keys and journals depend on its
        # order. If sorting makes a difference, keep both forms; see `SetArguments`.
        unsorted = dict(plain)
        for set_argument in self._with_number_sets.intersection(converted_names):
            unsorted[set_argument] = self._to_plain_argument(
                set_argument, given[set_argument], sorts_numbers=False
            )
        if unsorted == plain:
            return with_argument_notes(plain, notes)
        arguments = SetArguments(plain if body_here.get() is None else unsorted)
        arguments.for_keys = plain
        arguments.unsorted = unsorted
        arguments.notes = {
            name: self.write_note(name, given[name], arguments[name]) for name in notes
        }
        return arguments

    def write_note(self, name: str, value: object, plain: object) -> str:
        """Return an argument's type note; warn if its annotation does not allow its classes."""
        parameter = self._get_parameter_name(name)
        hint = self._hints.declared(parameter)
        if allowed_by(hint).is_plain and name == parameter and name in self._hints.found:
            self._plain_names.add(name)
        if hint is Any:  # `_check_unchanged` or `Hints` has dealt with it
            return ""
        if type(value) in (date, datetime) and has_validators(hint):
            # Such as a FutureDatetime, which is no longer valid when its job is due.
            if not _is_equal(self._restore_argument(name, plain), from_plain(plain, type(value))):
                return ""
            sent = SentObject(digest_of_annotation(hint))
            zone = zone_name_of(value)
            node = TypeNode(class_name(type(value)), sent=sent, is_implied=True, zone=zone)
            return encode_note(node, plain)
        return self._describe(f"argument {name!r}", value, hint, lambda: plain, is_argument=True)

    def result_note(self, result: object, *, is_passed_on: bool) -> str:
        """Return the type note of a result; `is_passed_on` if other functions may receive it.

        Raises:
            RefusedValue: a private attribute or an excluded field would change on arrival.
        """
        hint = UNKNOWN if is_passed_on else self.declared_result
        return self._describe("the result", result, hint, lambda: to_plain(result))

    def has_plain_result(self) -> bool:
        """Tell whether the return annotation has only plain types, so results need no note."""
        if not self._has_plain_result:
            self._has_plain_result = allowed_by(self.declared_result).is_plain
        return self._has_plain_result

    def _describe(
        self,
        subject: str,
        value: object,
        hint: Any,
        get_plain: Callable[[], object],
        *,
        is_argument: bool = False,
    ) -> str:
        """Return a value's type note; warn or refuse as `_check_unchanged` if it loses a class."""
        writer = NoteWriter()
        try:
            root = writer.describe(value, hint)
            note = ""
            if root is not None:
                # A scalar is input, and only its annotation can check it, as against a `Literal`.
                is_sent = type(value) not in SCALARS and union_runs_code(allowed_by(hint))
                note = encode_note(root, get_plain(), is_sent=is_sent)
        except Exception as error:  # noqa: BLE001 - the value's own code may raise anything
            problem = f"reading it raised {type(error).__name__}"
            warn_of_lost_types(f"job {self._name}: {subject}", problem)
            return ""
        if is_argument and is_replaying():
            note = OptionalNote(note)
        elif refusal := writer.find_refusal():
            if is_argument:
                raise BadArguments(f"{self._name}: {subject}: {refusal}")
            raise RefusedValue(refusal)
        if writer.undeclared and is_argument and body_here.get() is None:
            raise BadArguments(
                f"{self._name}: {subject} has a {writer.undeclared.__qualname__}, which would "
                "arrive as another type; name that class in the annotation of its container, or "
                "use Any to accept that, as in dict[str, Any]"
            )
        if writer.lost is not None and subject not in self._warned:
            self._warned.add(subject)
            logging.getLogger("coord.workers").warning(
                "job %s: %s has a %s, which arrives as another type; to keep its class, name that"
                " class in the annotation",
                *(self._name, subject, writer.lost.__qualname__),
            )
        return note

    def read_notes(self, kept: Mapping[str, object]) -> dict[str, object]:
        """Return those stored arguments that their type notes restore."""
        restored = {}
        for name, note in notes_of(kept).items():
            if name in kept and self._can_accept(name):
                hint = self._hints.declared(self._get_parameter_name(name))
                subject = f"job {self._name}: argument {name!r}"
                if (value := read_with_note(note, kept[name], hint, subject)) is not UNREAD:
                    restored[name] = value
        return restored

    def restore_some(self, args: Mapping[str, object]) -> dict[str, object]:
        """Reverse `bind_some`: return arguments as the function gets them."""
        noted = self.read_notes(args)
        return {
            name: noted[name] if name in noted else self.typed(name, args[name]) for name in args
        }

    def by_position(self, named: Mapping[str, object]) -> dict[str | int, object]:
        """Return arguments by name; the positional-only ones by their position."""
        positions = {
            name: position
            for position, (name, parameter) in enumerate(self._parameters.items())
            if parameter.kind is _Kind.POSITIONAL_ONLY
        }
        return {positions.get(name, name): value for name, value in named.items()}

    def check(self, plain: Mapping[str, object], unseen: Collection[str] = ()) -> None:
        """Check arguments in plain form, and the names of some whose values are not known yet.

        Raises:
            BadArguments: an argument does not match or is missing; the message names it.
        """
        for name in (*plain, *unseen):
            if not self._can_accept(name):
                known = ", ".join(self._parameters) or "none"
                raise BadArguments(
                    f"{self._name}: got an unexpected argument {name!r}; it takes {known}"
                )
        if missing := sorted(self._required - {*plain, *unseen, self._kwargs_name}):
            raise self._build_mismatch_error(f"missing a required argument: {missing[0]!r}")
        notes = notes_of(plain)
        for name, value in plain.items():
            self._check_argument(name, value, notes.get(name, ""))

    def read(self, texts: Mapping[str, str]) -> dict[str, object]:
        """Return arguments from text: "3" becomes a number if the function expects one.

        Raises:
            BadArguments: a text cannot be converted to the expected type.
        """
        return {name: self._parse_argument(name, text) for name, text in texts.items()}

    def from_json(self, given: Mapping[str, object]) -> dict[str, object]:
        """Convert arguments from JSON, where bytes and keys are strings, to plain form.

        An invalid argument is left unchanged, so that `check` can report it.
        """
        plain = dict(given)
        for name, value in given.items():
            try:
                self._restore_argument(name, value)
            except BadArguments:
                if validator_of(hint := self._find_hint(name)):
                    continue  # msgspec would ignore the constraints of Pydantic
                with suppress(msgspec.ValidationError):
                    restored = msgspec.convert(
                        value, hint, str_keys=True, dec_hook=decode_custom_type
                    )
                    plain[name] = self._to_plain_argument(name, restored)
        return plain

    def decimals(self, name: str, plain: object) -> set[float]:
        """Return the Decimals that the function gets within a valid argument, as floats."""
        numbers = set()
        for leaf in leaves(to_plain(self._restore_argument(name, plain))):
            if isinstance(leaf, str):  # the plain form of a Decimal
                with suppress(ValueError):
                    numbers.add(float(leaf))
        return numbers

    def unpack(
        self, kept: Mapping[str, object], noted: Mapping[str, object] = _NONE_NOTED
    ) -> tuple[list[object], dict[str, object]]:
        """Return the positional and named arguments for a call of the function.

        `noted` has the arguments from `read_notes`. The others are restored by their annotations.

        Raises:
            BadArguments: the stored arguments do not match, perhaps because the function changed.
        """
        # Fast path: all parameters can be passed by name, and the names match.
        if self._takes_names and (
            tuple(kept) == self._names or self._required <= kept.keys() <= self._parameters.keys()
        ):
            restored = dict(kept)
            hints = self._hints.found
            for name, value in kept.items():
                kind = type(value)
                if kind not in _SCALAR_TYPES or hints.get(name) is not kind:
                    restored[name] = (
                        noted[name] if name in noted else self._restore_argument(name, value)
                    )
            return [], restored
        return self._unpack_by_kind(kept, noted)

    def _unpack_by_kind(
        self, kept: Mapping[str, object], noted: Mapping[str, object]
    ) -> tuple[list[object], dict[str, object]]:
        """Like `unpack`, for any signature and any names."""
        for name, parameter in self._parameters.items():
            is_required = (
                parameter.default is _Kind.empty and parameter.kind is not _Kind.VAR_KEYWORD
            )
            if is_required and name not in kept:
                raise self._build_mismatch_error(f"missing a required argument: {name!r}")

        def restore(name: str) -> object:
            return noted[name] if name in noted else self._restore_argument(name, kept[name])

        positional: list[object] = []
        named: dict[str, object] = {}
        for name in kept:
            if not self._can_accept(name):
                raise BadArguments(f"{self._name}: got an unexpected argument {name!r}")
            matching_parameter = self._parameters.get(name)
            if matching_parameter is None or matching_parameter.kind is not _Kind.POSITIONAL_ONLY:
                named[name] = restore(name)
        for name, parameter in self._parameters.items():
            if parameter.kind is _Kind.POSITIONAL_ONLY:
                if name not in kept:
                    break
                positional.append(restore(name))
        return positional, named

    def unpack_valid(self, stored_args: Mapping[str, object]) -> dict[str, object]:
        """Restore the types of stored arguments; map each invalid one to its BadArguments."""
        restored: dict[str, object] = {}
        for name, value in stored_args.items():
            try:
                restored[name] = self._restore_argument(name, value)
            except BadArguments as error:
                restored[name] = error
        return restored

    def typed(self, name: str, plain: object) -> object:
        """Return an argument as the function gets it; in plain form if it does not match."""
        try:
            # Journals have digests of this value, so it is not converted part by part.
            return (
                self._restore_argument(name, plain) if self._find_hint(name) is not Any else plain
            )
        except BadArguments:
            return plain

    def validated(self) -> list[str]:
        """Return the names of the parameters whose types run validators during conversion."""
        return [name for name in self._names if runs_code(self._hints.declared(name))]

    def _bind_by_name(
        self, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> dict[str, object]:
        """Return the arguments of a call by name, or raise BadArguments if they do not fit."""
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            raise self._build_mismatch_error(str(error)) from None
        arguments = bound.arguments
        extra = arguments.pop(self._kwargs_name, {})
        if duplicates := sorted(arguments.keys() & extra.keys()):
            raise BadArguments(f"{self._name}: {duplicates[0]!r} is given twice, once by position")
        arguments.update(extra)
        return arguments

    def _build_mismatch_error(self, problem: str) -> BadArguments:
        """Return the error for a call, with a hint if the function may have meant a context."""
        first = self._names[0] if self._names and not self.takes_context else ""
        annotation = {"ctx": "Context", "context": "Context", "flow": "Flow"}.get(first)
        if annotation and not self._hints.is_written(first):
            problem += f"; for the worker to supply {first}, declare it as `{first}: {annotation}`"
        return BadArguments(f"{self._name}: {problem}")

    def _can_accept(self, name: str) -> bool:
        return bool(self._kwargs_name) or name in self._parameters

    def _parse_argument(self, name: str, text: str) -> object:
        """Parse a string as an argument's annotated type: first directly, then as JSON.

        Without an annotation, a string that is not JSON is returned unchanged.
        """
        hint = self._find_hint(name)
        try:
            if hint is not Any:
                return from_plain(text, hint, strict=False)
        except msgspec.ValidationError:
            pass  # it may be JSON
        try:
            value = msgspec.json.decode(text)
            return value if hint is Any else from_plain(value, hint, strict=False)
        except msgspec.ValidationError as error:
            raise BadArguments(f"{self._name}: argument {name!r}: {error}") from None
        except RecursionError:
            raise BadArguments(f"{self._name}: argument {name!r}: {TOO_DEEP}") from None
        except msgspec.DecodeError:
            if hint is Any:
                return text
            raise BadArguments(
                f"{self._name}: argument {name!r}: {text!r} is not a valid {_describe_type(hint)}"
            ) from None

    def _to_plain_argument(self, name: str, value: object, *, sorts_numbers: bool = True) -> object:
        """Convert an argument to plain form with its sets sorted, or raise BadArguments."""
        if type(value) in _SCALAR_TYPES:
            return value
        try:
            plain = to_checked_plain(value)
            if sort_sets(value, plain, sorts_numbers=sorts_numbers):
                self._with_number_sets.add(name)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise BadArguments(f"{self._name}: argument {name!r}: {error}") from None
        if not self._hints.is_written(self._get_parameter_name(name)):
            self._check_unchanged(name, value, plain)
        return plain

    def _check_unchanged(self, name: str, value: object, plain: object) -> None:
        """Refuse an argument without an annotation if the function would get another value.

        With `Any`, or for a tuple that becomes a list, there is only a warning. The same holds in a
        durable function, whose waiting jobs must be able to replay the call.
        """
        is_changed = not _is_equal(plain, value)
        is_number = isinstance(plain, int | float) and not isinstance(value, Enum)
        is_unannotated = self._hints.is_missing(self._get_parameter_name(name))
        if is_changed and is_unannotated and not is_number and body_here.get() is None:
            raise BadArguments(
                f"{self._name}: argument {name!r} ({type(value).__name__}) would be converted to "
                f"built-in types such as strings and lists; annotate the parameter {name!r} with "
                "its type, or with Any to accept that"
            )
        if (is_changed or isinstance(value, tuple)) and name not in self._warned:
            self._warned.add(name)
            logging.getLogger("coord.workers").warning(
                "job %s: argument %r (%s) is converted to built-in types such as strings and"
                " lists; add a type annotation to receive the original type",
                *(self._name, name, type(value).__name__),
            )

    def _check_argument(self, name: str, plain: object, note: str) -> None:
        """Raise BadArguments unless a worker with this signature would accept an argument."""
        hint = self._hints.declared(self._get_parameter_name(name))
        if not has_sent_objects(note) or read_with_note(note, plain, hint, "") is UNREAD:
            self._restore_argument(name, plain)

    def _restore_argument(self, name: str, value: object) -> object:
        """Convert a plain argument to its annotated type, or raise BadArguments."""
        parameter = self._get_parameter_name(name)
        hint = self._hints.find(parameter)
        if type(value) is hint and hint in _SCALAR_TYPES:
            return value
        try:
            if hint is not Any:
                return from_plain(value, hint)
            hint = self._hints.declared(parameter)
            return value if hint is Any else convert(value, hint)
        except msgspec.ValidationError as error:
            raise BadArguments(f"{self._name}: argument {name!r}: {error}") from None

    def _find_hint(self, name: str) -> Any:
        return self._hints.find(self._get_parameter_name(name))

    def _get_parameter_name(self, name: str) -> str:
        """Return the name of an argument's hint: that of its namesake, or else of `**kwargs`."""
        if name in self._parameters and name != self._kwargs_name:
            return name
        return self._hints.name_keyword(self._kwargs_name, name)

    def _check_parameter(self, parameter: inspect.Parameter) -> None:
        """Raise Misuse for `*args`, and for a Context or Flow that is not in first position."""
        detail = ""
        if parameter.kind is _Kind.VAR_POSITIONAL:
            detail = f"*{parameter.name} is not supported, because job arguments are passed by name"
        elif parameter.default is _Kind.empty and self._hints.means(parameter.name, Context):
            detail = f"{parameter.name}: a Context must be the first parameter"
        elif self._hints.flow(parameter.name):
            detail = f"{parameter.name}: a Flow must be the first parameter"
        if detail:
            raise Misuse(f"job {self._name}: {detail}")


def replace_arguments(
    positional: Sequence[object], named: Mapping[str, object], noted: Mapping[str | int, object]
) -> tuple[list[object], dict[str, object]]:
    """Return the arguments of a call, with those from `Signature.by_position` in their places."""
    return (
        [noted.get(index, value) for index, value in enumerate(positional)],
        {name: noted.get(name, value) for name, value in named.items()},
    )


def _list_positional_names(parameters: Sequence[inspect.Parameter]) -> tuple[str, ...]:
    """Return the names of parameters if all can be given by position; else ()."""
    if any(parameter.kind is not _Kind.POSITIONAL_OR_KEYWORD for parameter in parameters):
        return ()
    return tuple(parameter.name for parameter in parameters)


def _is_equal(restored: object, given: object) -> bool:
    try:
        return restored is given or bool(restored == given)
    except Exception:  # noqa: BLE001 - such as from arrays, which have no truth value
        return False


def _describe_type(hint: Any) -> str:
    if hint is bytes:
        return "base64 string"
    return hint.__name__ if isinstance(hint, type) else str(hint)


def runs_code(hint: Any) -> bool:
    """Tell whether a hint has validators, which may refuse or change a value the next time."""
    if type(hint) is type and hint in _SCALAR_TYPES:
        return False
    has_hook = hasattr(hint, "__post_init__") or hasattr(hint, "__attrs_attrs__")
    return has_hook or validator_of(hint) is not None or any(map(runs_code, typing.get_args(hint)))
