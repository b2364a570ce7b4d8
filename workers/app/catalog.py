"""The declarations of job functions, for everything that knows a function only by its name.

Commands, files and the console take the options that they leave open from here, and have their
arguments checked. The application answers if it is at hand, and otherwise what workers publish.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Protocol

import msgspec
from attrs import Factory, field, frozen

from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.app.arguments import Signature, to_plain
from coord.workers.app.call import Call
from coord.workers.app.function import JobType
from coord.workers.app.published import options_from, signature_from
from coord.workers.app.rounding import leaves, rounded_numbers, rounding_warning
from coord.workers.app.runnable import Runnable
from coord.workers.app.schema_check import ignored_fields, schema_fault
from coord.workers.app.schemas import Schema, schema_of
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.encoded import ENCRYPTED, SEAL, split_encoded
from coord.workers.jobs.fleet.functions import KnownFunctions, decode_functions, last_functions_key
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import knowing_workers

_IGNORED_SHOWN = 5


class Application(Protocol):
    """The parts of an `App` that a catalog uses."""

    codecs: Codecs | None

    def find(self, name: str) -> Runnable | None:
        """Return a function as workers run it; None if there is none of this name."""

    def job_type(self, name: str) -> JobType[..., Any]:
        """Return a job function; raise UnknownFunction if there is none of this name."""


@frozen
class _Declaration:
    options: JobOptions
    signature: Signature
    missing_options: Collection[str] = ()
    misses_key: bool = False
    needs_app: bool = False
    published_schema: str = ""

    def check(self, name: str, args: Mapping[str, object], unseen: Collection[str]) -> None:
        self.signature.check(args, unseen)
        schemas = msgspec.json.decode(self.published_schema or "{}").get("properties", {})
        for arg, value in args.items():
            if fault := schema_fault(schemas.get(arg, {}), value):
                raise BadArguments(f"{name}: argument {arg!r}: {fault}")

    def warning(self, args: Mapping[str, object]) -> str:
        lacks = [f"its option {each} is not applied" for each in self.missing_options]
        if self.misses_key and args:
            lacks.append("new arguments are not encrypted")
        return ", ".join(lacks)


@frozen
class Catalog:
    """The job functions that one command or request knows.

    Attributes:
        app: the application, if it is at hand.
        published: what workers have published, newest first.
        checks: whether to refuse arguments that no known version of a function takes.
        warnings: collects what could not be taken from a declaration, for people.
        is_hidden: whether the user may not read what workers have published.
    """

    app: Application | None = None
    published: Sequence[KnownFunctions] = ()
    checks: bool = True
    warnings: set[str] = Factory(set)
    is_hidden: bool = False
    _rounded: dict[float, str] = field(factory=dict, init=False)

    def add_source(self, text: str) -> None:
        """Take the text that arguments were parsed from, so that none is rounded in silence."""
        self._rounded.update(rounded_numbers(text))

    def options(self, name: str) -> JobOptions | None:
        """Return the declared options of a function; None if it is unknown."""
        return next((each.options for each in self._versions(name)), None)

    def signature(self, name: str) -> Signature | None:
        """Return the newest signature of a function; None if it is unknown."""
        return next((each.signature for each in self._versions(name)), None)

    def schema(self, name: str) -> Schema | None:
        """Return the newest JSON Schema of a function's arguments; None if it is unknown."""
        if (found := next(self._versions(name), None)) is None:
            return None
        if found.published_schema:
            return msgspec.json.decode(found.published_schema, type=Schema)
        # Shapes tell no defaults, and those of encrypted arguments are as secret as their values.
        is_open = bool(self.app and self.app.find(name)) and not self.encrypts(name)
        return schema_of(found.signature, with_defaults=is_open)

    def encrypts(self, name: str) -> bool:
        """Tell whether the application of a function encrypts its arguments."""
        if codecs := self.codecs(name):
            return any(each.startswith(ENCRYPTED) for each in codecs.names)
        return next((each.misses_key for each in self._versions(name)), False)

    def codecs(self, name: str) -> Codecs | None:
        """Return the codecs for the arguments of a function, if they are at hand."""
        return self.app.codecs if self.app and self.app.find(name) else None

    @property
    def app_codecs(self) -> Codecs | None:
        """The codecs of the application, if it is at hand."""
        return self.app.codecs if self.app else None

    def require(self, name: str) -> None:
        """Raise UnknownFunction if there is an application, and nobody declares this function."""
        if self.app is not None and self.checks and self.options(name) is None:
            self.app.job_type(name)

    def read(self, name: str, texts: Mapping[str, str]) -> dict[str, object]:
        """Return typed arguments in plain form: by their annotations, else as JSON or text."""
        for text in texts.values():
            self.add_source(text)
        for each in self._versions(name):
            try:
                plain = {arg: to_plain(value) for arg, value in each.signature.read(texts).items()}
            except BadArguments:
                if self.checks and self.app and self.app.find(name):
                    raise
            else:
                for arg, text in texts.items():
                    if isinstance(plain[arg], dict | list | tuple):  # it was read as JSON
                        self._check_digits(name, each, arg, guess(text), plain[arg])
                return plain
        return {arg: guess(text) for arg, text in texts.items()}

    def from_json(self, name: str, args: Mapping[str, object]) -> dict[str, object]:
        """Return arguments from JSON in plain form; see `Signature.from_json`."""
        found = next(self._versions(name), None)
        if found is None:
            return dict(args)
        plain = found.signature.from_json(split_encoded(args)[0])
        for arg, value in plain.items():
            if value is not args[arg]:
                self._check_digits(name, found, arg, args[arg], value)
        return {**args, **plain}

    def call(
        self,
        name: str,
        args: Mapping[str, object],
        changes: Mapping[str, Any],
        unseen: Collection[str] = (),
        *,
        has_options: bool = False,
    ) -> Call[Any]:
        """Return a call with the declared options.

        Args:
            name: the name of the function.
            args: its arguments, in plain form.
            changes: options that replace declared ones.
            unseen: the names of further arguments, whose values are not known here.
            has_options: whether `changes` are all options that the caller will use.

        Raises:
            BadArguments: no known version of the function takes these arguments.
            Misuse: an option is invalid.
        """
        found = self._accepting(name, args, [each for each in unseen if each != SEAL])
        if self.checks and found and found.needs_app and (args or SEAL not in unseen):
            raise BadArguments(f"{name} requires encryption; specify its application with -A")
        for arg, value in args.items():
            self._check_digits(name, found, arg, value, value)
        self._warn_of_ignored(name, args)
        why = (
            "this user may not read its declaration"
            if self.is_hidden
            else "no worker has declared it yet"
        )
        unknown = f"{why}, so it {'' if has_options else 'gets default options and '}is not checked"
        if warning := unknown if found is None else found.warning(args):
            self.warnings.add(f"job {name}: {warning}; specify its application with -A")
        declared = found.options if found else JobOptions()
        options = declared.changed(changes)
        is_checked = bool(self.checks and self.app and self.app.find(name))
        if is_checked and self.app:
            self.app.job_type(name)._check_queue(options.queue)
        return Call(
            name,
            dict(args),
            options,
            checked=is_checked,
            codecs=self.codecs(name),
            declared=declared,
        )

    def check_params(self, params: Mapping[str, object]) -> None:
        """Warn of the parameters of a run in which parsing has rounded a number."""
        for name, value in params.items():
            if numbers := self._rounded_in(value):
                self.warnings.add(
                    f"parameter {name!r}: {rounding_warning(self._rounded[min(numbers)])}"
                )

    def _warn_of_ignored(self, name: str, args: Mapping[str, object]) -> None:
        if nested := {arg: value for arg, value in args.items() if isinstance(value, dict | list)}:
            schemas = (self.schema(name) or {}).get("properties", {})
            for arg, value in nested.items():
                for path in islice(ignored_fields(schemas.get(arg), value), _IGNORED_SHOWN):
                    self.warnings.add(
                        f"job {name}: {arg} has no field {path!r:.100}; it is ignored"
                    )

    def _rounded_in(self, parsed: object) -> set[float]:
        floats = (each for each in leaves(parsed) if type(each) is float)
        return self._rounded.keys() & floats if self._rounded else set()

    def _check_digits(
        self, name: str, found: _Declaration | None, arg: str, parsed: object, plain: object
    ) -> None:
        """Refuse an argument if parsing has rounded a Decimal in it; warn of any other number."""
        if not (numbers := self._rounded_in(parsed)):
            return
        if found and self.checks and (lost := numbers & found.signature.decimals(arg, plain)):
            raise BadArguments(
                f"{name}: argument {arg!r}: the number {self._rounded[min(lost)]:.50} would be "
                f"rounded to {min(lost)!r}; put it in quotes, which keeps a Decimal exact"
            )
        warning = rounding_warning(self._rounded[min(numbers)])
        self.warnings.add(f"job {name}: argument {arg!r}: {warning}")

    def _accepting(
        self, name: str, args: Mapping[str, object], unseen: Collection[str]
    ) -> _Declaration | None:
        faults = []
        for each in self._versions(name):
            try:
                each.check(name, args, unseen)
            except BadArguments as error:
                faults.append(error)
            else:
                return each
        if faults and self.checks:
            raise faults[0]
        return next(self._versions(name), None)

    def _versions(self, name: str) -> Iterator[_Declaration]:
        if self.app is not None and self.app.find(name) is not None:
            job = self.app.job_type(name)
            yield _Declaration(job.default_options, job.signature)
            return
        for release in self.published:
            parameters = release.functions.get(name)
            if parameters is not None and parameters.options:  # 0.3.0 publishes none
                options, missing = options_from(parameters)
                yield _Declaration(
                    options,
                    signature_from(name, parameters),
                    missing,
                    any(each.startswith(ENCRYPTED) for each in parameters.codecs),
                    parameters.requires_seal,
                    parameters.schema,
                )


async def read_catalog(
    client: KeyStore, places: Places, app: Application | None = None, *, checks: bool = True
) -> Catalog:
    """Return the functions of live workers, and those that each application has last had."""
    last = None
    with if_permitted():
        living = await knowing_workers(client, places)
        last, _ = await read_all(client, last_functions_key(places), prefix=True)
    if last is None:
        return Catalog(app, (), checks, is_hidden=True)
    living.sort(key=lambda each: -each.worker.started_unix_ms)
    found = [*{each.worker.functions: each.known for each in living if each.known}.values()]
    for kv in sorted(last.values(), key=lambda kv: -kv.mod_revision):
        # An outdated record must not accept what the current function refuses.
        newer = {name for each in found for name in each.functions if each.functions[name].options}
        kept = (decode_functions(kv.value) or KnownFunctions()).functions
        found.append(KnownFunctions(functions={name: kept[name] for name in kept.keys() - newer}))
    return Catalog(app, found, checks)


def guess(text: str) -> Any:
    """Return the JSON value of a text, or the text itself if it is not JSON."""
    try:
        return msgspec.json.decode(text)
    except (msgspec.MsgspecError, RecursionError):
        return text
