"""The declarations of job functions, for everything that knows a function only by its name.

Commands, files and the console use the catalog to fill in default options and to check arguments.

coord looks for the function in this order:

1. The application in `-A` or `COORD_APP`.
2. The declarations that running workers publish. During a deployment, coord uses the newest worker
   whose function accepts the arguments.
3. The declarations that the last worker of each application published. These are available even
   when no worker is running.

Without the application, some features are limited:

- validators in code, and types nested more than six deep: only the worker checks them. A model with
  a validator that can modify its input, or with aliases, is not checked at all.
- a unique key that a function computes, or any unique key if the application encrypts: the unique
  key is not applied, and coord warns you.
- codecs: new arguments are refused if the application encrypts, and otherwise stored unencoded.
  With `Encryption(required=False)`, they are stored with a warning. `apply` and `diff` refuse to
  replace encoded arguments with unencoded ones.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Protocol

import msgspec
from attrs import Factory, field, frozen

from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.codecs.chain import Codecs
from coord.workers.functions.arguments import Signature
from coord.workers.functions.call import NO_DEFAULTS, Call, Defaults
from coord.workers.functions.function import JobType
from coord.workers.functions.published import options_from, signature_from
from coord.workers.functions.runnable import Runnable
from coord.workers.functions.schema_check import find_schema_error, ignored_fields
from coord.workers.functions.schemas import Schema, schema_of
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.depth import (
    TOO_DEEP,
    is_too_deep,
)
from coord.workers.jobs.fields.encoded import ENCRYPTED, SEAL, split_encoded
from coord.workers.jobs.fields.type_notes import has_sent_objects, notes_of, without_notes
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    decode_functions,
    defaults_from,
    last_functions_key,
)
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.values.plain import to_plain
from coord.workers.values.rounding import leaves, rounded_numbers, rounding_warning
from coord.workers.worker_registry import WorkerFunctions, read_worker_functions

_IGNORED_SHOWN = 5


class Application(Protocol):
    """The parts of an `App` that a catalog uses."""

    codecs: Codecs | None
    _explicit_name: str

    @property
    def names(self) -> tuple[str, ...]:
        """The names of its job functions."""

    def _find(self, name: str) -> Runnable | None:
        """Return a function as workers run it; None if there is none of this name."""

    def job_type(self, name: str) -> JobType[..., Any]:
        """Return a job function; raise UnknownFunction if there is none of this name."""


class _Declaration(msgspec.Struct, frozen=True):
    """One version of a job function, from the application or published by a worker.

    The last four fields apply only to a published version. `missing_options` cannot be applied
    without the application. `misses_key` means that the function's application encrypts, and
    `needs_app` that it requires encryption.
    """

    options: JobOptions
    signature: Signature
    defaults: Defaults
    missing_options: Collection[str] = ()
    misses_key: bool = False
    needs_app: bool = False
    published_schema: str = ""

    def check(self, name: str, args: Mapping[str, object], unseen: Collection[str]) -> None:
        """Raise BadArguments unless the arguments match the signature and published schema."""
        self.signature.check(args, unseen)
        schema = msgspec.json.decode(self.published_schema or "{}")
        # Only its schema says which names a Django task requires, unless they are packed.
        given = {*args, *unseen}
        if given.isdisjoint(("args", "kwargs")) and (
            missing := {*schema.get("required", ())} - given
        ):
            raise BadArguments(f"{name}: missing a required argument: {min(missing)!r}")
        schemas = schema.get("properties", {})
        for arg, value in args.items():
            if has_sent_objects(notes_of(args).get(arg, "")):  # a schema describes only input
                continue
            if problem := find_schema_error(schemas.get(arg, {}), value):
                raise BadArguments(f"{name}: argument {arg!r}: {problem}")

    def warning(self, args: Mapping[str, object]) -> str:
        """Describe the declared options and encryption that a call would lack; "" if none."""
        omissions = [f"its option {option} is not applied" for option in self.missing_options]
        if self.misses_key and args:
            omissions.append("new arguments are not encrypted")
        return ", ".join(omissions)


@frozen
class Catalog:
    """The job functions that one command or request knows.

    Attributes:
        app: the application, if it is loaded.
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
        """Record the numbers in a source text that parsing rounds, to report them later."""
        self._rounded.update(rounded_numbers(text))

    def options(self, name: str) -> JobOptions | None:
        """Return the declared options of a function; None if it is unknown."""
        return next((declaration.options for declaration in self._versions(name)), None)

    def all_options(self) -> dict[str, JobOptions]:
        """Return the declared options of every known function, by its name."""
        names = {*release.functions for release in self.published}
        names.update(self.app.names if self.app else ())
        return {name: options for name in sorted(names) if (options := self.options(name))}

    def signature(self, name: str) -> Signature | None:
        """Return the newest signature of a function; None if it is unknown."""
        return next((declaration.signature for declaration in self._versions(name)), None)

    def schema(self, name: str) -> Schema | None:
        """Return the newest JSON Schema of a function's arguments; None if it is unknown."""
        if (declaration := next(self._versions(name), None)) is None:
            return None
        if declaration.published_schema:
            return msgspec.json.decode(declaration.published_schema, type=Schema)
        # Published shapes have no defaults. Defaults of encrypted arguments must stay secret.
        shows_defaults = bool(self.app and self.app._find(name)) and not self.encrypts(name)
        return schema_of(declaration.signature, with_defaults=shows_defaults)

    def defaults(self, name: str) -> dict[str, object]:
        """Return the default arguments of a function that are not secret, as JSON values."""
        schemas = (self.schema(name) or {}).get("properties", {})
        return {arg: schema["default"] for arg, schema in schemas.items() if "default" in schema}

    def encrypts(self, name: str) -> bool:
        """Tell whether the application of a function encrypts its arguments."""
        if codecs := self.codecs(name):
            return any(codec_name.startswith(ENCRYPTED) for codec_name in codecs.names)
        return next((declaration.misses_key for declaration in self._versions(name)), False)

    def codecs(self, name: str) -> Codecs | None:
        """Return a function's codecs; None unless the loaded application declares it."""
        return self.app.codecs if self.app and self.app._find(name) else None

    @property
    def app_codecs(self) -> Codecs | None:
        """The codecs of the application, if it is loaded."""
        return self.app.codecs if self.app else None

    def require(self, name: str) -> None:
        """Raise UnknownFunction if there is an application, and nobody declares this function."""
        if self.app is not None and self.checks and self.options(name) is None:
            self.app.job_type(name)

    def read(self, name: str, texts: Mapping[str, str]) -> dict[str, object]:
        """Parse string arguments into plain form, by annotation or else as JSON or text."""
        for arg, text in texts.items():
            if is_too_deep(guess(text)):
                raise BadArguments(f"{name}: argument {arg!r}: {TOO_DEEP}")
            self.add_source(text)
        for declaration in self._versions(name):
            try:
                plain = {
                    arg: to_plain(value) for arg, value in declaration.signature.read(texts).items()
                }
            except BadArguments:
                if self.checks and self.app and self.app._find(name):
                    raise
            else:
                for arg, text in texts.items():
                    if isinstance(plain[arg], dict | list | tuple):  # it was read as JSON
                        self._check_rounding(name, declaration, arg, guess(text), plain[arg])
                return plain
        return {arg: guess(text) for arg, text in texts.items()}

    def from_json(self, name: str, args: Mapping[str, object]) -> dict[str, object]:
        """Return arguments from JSON in plain form; see `Signature.from_json`."""
        declaration = next(self._versions(name), None)
        if declaration is None:
            return dict(args)
        plain = declaration.signature.from_json(split_encoded(args)[0])
        for arg, value in plain.items():
            if value is not args[arg]:
                self._check_rounding(name, declaration, arg, args[arg], value)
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
        for arg, value in args.items():
            if is_too_deep(value):
                raise BadArguments(f"{name}: argument {arg!r}: {TOO_DEEP}")
        if isinstance(headers := changes.get("headers"), dict):  # input cannot bring a type note
            changes = {**changes, "headers": without_notes(headers)}
        declaration = self._find_accepting_declaration(
            name, args, [arg for arg in unseen if arg != SEAL]
        )
        if self.checks and declaration and declaration.needs_app and (args or SEAL not in unseen):
            raise BadArguments(f"{name} requires encryption; specify its application with -A")
        for arg, value in args.items():
            self._check_rounding(name, declaration, arg, value, value)
        self._warn_of_ignored_fields(name, args)
        reason = (
            "this user may not read its declaration"
            if self.is_hidden
            else "no worker has declared it yet"
        )
        unknown_warning = (
            f"{reason}, so it {'' if has_options else 'gets default options and '}is not checked"
        )
        warning = unknown_warning if declaration is None else declaration.warning(args)
        if warning:
            self.warnings.add(f"job {name}: {warning}; specify its application with -A")
        declared = declaration.options if declaration else JobOptions()
        options = declared.changed(changes)
        is_checked = bool(self.checks and self.app and self.app._find(name))
        if is_checked and self.app:
            self.app.job_type(name)._check_queue(options.queue)
        return Call(
            name,
            dict(args),
            options,
            checked=is_checked,
            codecs=self.codecs(name),
            declared=declared,
            defaults=declaration.defaults if declaration else NO_DEFAULTS,
            tag_templates=declared.tags,
            application=self.app._explicit_name if self.app and self.app._find(name) else "",
        )

    def check_params(self, params: Mapping[str, object]) -> None:
        """Warn of the parameters of a run in which parsing has rounded a number."""
        for name, value in params.items():
            if numbers := self._find_rounded_numbers(value):
                self.warnings.add(
                    f"parameter {name!r}: {rounding_warning(self._rounded[min(numbers)])}"
                )

    def _warn_of_ignored_fields(self, name: str, args: Mapping[str, object]) -> None:
        """Add a warning for nested fields of arguments that the function's schema lacks."""
        if nested := {arg: value for arg, value in args.items() if isinstance(value, dict | list)}:
            schemas = (self.schema(name) or {}).get("properties", {})
            for arg, value in nested.items():
                for path in islice(ignored_fields(schemas.get(arg), value), _IGNORED_SHOWN):
                    self.warnings.add(
                        f"job {name}: {arg} has no field {path!r:.100}; it is ignored"
                    )

    def _find_rounded_numbers(self, parsed: object) -> set[float]:
        """Return the floats within a parsed value that were rounded during parsing."""
        floats = (leaf for leaf in leaves(parsed) if type(leaf) is float)
        return self._rounded.keys() & floats if self._rounded else set()

    def _check_rounding(
        self, name: str, declaration: _Declaration | None, arg: str, parsed: object, plain: object
    ) -> None:
        """Refuse an argument if parsing has rounded a Decimal in it; warn of any other number."""
        if not (numbers := self._find_rounded_numbers(parsed)):
            return
        if (
            declaration
            and self.checks
            and (lost := numbers & declaration.signature.decimals(arg, plain))
        ):
            raise BadArguments(
                f"{name}: argument {arg!r}: the number {self._rounded[min(lost)]:.50} would be "
                f"rounded to {min(lost)!r}; put it in quotes, which keeps a Decimal exact"
            )
        warning = rounding_warning(self._rounded[min(numbers)])
        self.warnings.add(f"job {name}: argument {arg!r}: {warning}")

    def _find_accepting_declaration(
        self, name: str, args: Mapping[str, object], unseen: Collection[str]
    ) -> _Declaration | None:
        """Return the newest declaration that accepts the arguments; None if there is none.

        If all declarations reject them, raise the newest one's BadArguments. With `checks` off,
        return the newest declaration instead.
        """
        errors = []
        for declaration in self._versions(name):
            try:
                declaration.check(name, args, unseen)
            except BadArguments as error:
                errors.append(error)
            else:
                return declaration
        if errors and self.checks:
            raise errors[0]
        return next(self._versions(name), None)

    def _versions(self, name: str) -> Iterator[_Declaration]:
        """Yield the application's declaration, or else the published ones, newest first."""
        if self.app is not None and self.app._find(name) is not None:
            job = self.app.job_type(name)
            yield _Declaration(job.default_options, job.signature, job.signature.defaults)
            return
        for release in self.published:
            parameters = release.functions.get(name)
            if parameters is not None and parameters.options:  # 0.3.0 publishes none
                options, missing_options = options_from(parameters)
                yield _Declaration(
                    options=options,
                    signature=signature_from(name, parameters),
                    defaults=defaults_from(parameters),
                    missing_options=missing_options,
                    misses_key=any(
                        codec_name.startswith(ENCRYPTED) for codec_name in parameters.codecs
                    ),
                    needs_app=parameters.requires_seal,
                    published_schema=parameters.schema,
                )


async def read_catalog(
    client: KeyStore,
    places: Places,
    app: Application | None = None,
    *,
    checks: bool = True,
    workers: Sequence[WorkerFunctions] | None = None,
) -> Catalog:
    """Read the functions of live workers, and each application's last published ones.

    Pass `workers` if you have read them already.
    """
    last_published = None
    with if_permitted():
        live_workers = list(workers or await read_worker_functions(client, places))
        last_published, _ = await read_all(client, last_functions_key(places), prefix=True)
    if last_published is None:
        return Catalog(app, (), checks, is_hidden=True)
    live_workers.sort(key=lambda live: -live.worker.started_unix_ms)
    releases = [
        *{live.worker.functions: live.known for live in live_workers if live.known}.values()
    ]
    for kv in sorted(last_published.values(), key=lambda kv: -kv.mod_revision):
        # An outdated record must not accept what the current function refuses.
        newer_names = {
            name
            for release in releases
            for name in release.functions
            if release.functions[name].options
        }
        functions = (decode_functions(kv.value) or KnownFunctions()).functions
        releases.append(
            KnownFunctions(
                functions={name: functions[name] for name in functions.keys() - newer_names}
            )
        )
    return Catalog(app, releases, checks)


def guess(text: str) -> Any:
    """Return the JSON value of a text, or the text itself if it is not JSON."""
    try:
        return msgspec.json.decode(text)
    except msgspec.MsgspecError, RecursionError:
        return text
