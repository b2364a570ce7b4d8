"""The job functions that a worker knows, and what a worker needs to run a job.

Each worker publishes its functions in one record under its lease. Programs and other workers read
it. If there is no record, or one of a later version, the worker may know any function.
"""

import hashlib
from collections.abc import Collection, Mapping
from functools import cached_property, lru_cache
from typing import Annotated

import msgspec
from msgspec.structs import replace

from coord.protocol.limits import VALUE_BYTES_MAX
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.fields.encoded import MARK, SEAL, describe_codecs
from coord.workers.jobs.fields.headers import APPLICATION
from coord.workers.jobs.fields.stored_fields import Since
from coord.workers.jobs.job import FLOW, FLOW_FORMAT, Job
from coord.workers.jobs.keys import Places

BAD_ARGUMENTS = "bad arguments"  # prefix of the error if the function is known
VERSION = 1
_HASH_CHARS = 16
# With a name, in `Wanted.refused`: all other named applications refuse the job. It is not a field
# of its own, because workers of 0.13.0 must compute the same kind.
ONLY_FOR = "only for "


class Parameters(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The parameters of a job function.

    Attributes:
        required: names of required arguments.
        optional: names of other arguments.
        extra: whether it accepts any other name.
        types: a hash of the types of its arguments.
        limits: the limits it is declared with, as names or templates of arguments.
        version: the version of a durable function; 0 for any other.
        codecs: the names of the codecs that its application can decode.
        options: its declared options that are not the defaults, as JSON; "" if unknown.
        shapes: the types of its arguments by name, as JSON; see `coord.workers.functions.shapes`.
        journal_format: the latest format of journals that its worker reads.
        requires_seal: whether new calls must be sealed.
        unprotected: the protections that are off in its application; 0.4.0 names none.
        schema: its arguments as JSON Schema; "" if unknown. See `coord.workers.functions.schemas`.
        queues: the queues or patterns from which it runs; () for all, or if unknown.
        is_alias: whether this is another path of a Django task, which forms do not offer.
        positional: the positional parameters of a Django task; None for any other function.
        applications: the explicit name of its application, and the former ones; () for none.
    """

    required: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()
    extra: bool = False
    types: str = ""
    limits: tuple[str, ...] = ()
    version: int = 0
    codecs: tuple[str, ...] = ()
    options: str = ""
    shapes: str = ""
    journal_format: int = 1
    requires_seal: bool = False
    unprotected: tuple[str, ...] = ()
    schema: str = ""
    queues: tuple[str, ...] = ()
    is_alias: bool = False
    positional: tuple[str, ...] | None = None
    applications: Annotated[tuple[str, ...], Since(10, is_optional=True)] = ()

    def is_foreign_to(self, application: str) -> bool:
        """Tell whether the function's application and this one have different explicit names."""
        return bool(application and self.applications) and application not in self.applications

    def fault(self, args: Collection[str]) -> str:
        """Explain why the function cannot take arguments with these names; "" if it can."""
        for name in self.required:
            if name not in args:
                return f"missing a required argument: {name!r}"
        for name in args:
            if name.startswith(FLOW_FORMAT):
                needed = name.removeprefix(FLOW_FORMAT)
                if not needed.isdecimal() or int(needed) > self.journal_format:
                    return "its journal was written by a later version of coord"
            elif name.startswith(FLOW):
                needed = name.partition(".")[2] or "1"
                if not needed.isdecimal() or int(needed) > self.version:
                    return f"it was started by version {needed} of a durable function"
            elif name.startswith(MARK):
                if name != SEAL and (codec := name.removeprefix(MARK)) not in self.codecs:
                    codec_text = describe_codecs(codec)
                    return f"an argument is {codec_text}, which this application cannot decode"
            elif not (self.extra or name in self.required or name in self.optional):
                return f"got an unexpected argument {name!r}"
        return ""


@lru_cache(maxsize=1024)
def defaults_from(parameters: Parameters) -> Mapping[str, object]:
    """Return the published defaults of a function's parameters. Secret ones are not published."""
    properties = msgspec.json.decode(parameters.schema or "{}").get("properties", {})
    return {name: schema["default"] for name, schema in properties.items() if "default" in schema}


class Batching(msgspec.Struct, frozen=True, array_like=True):
    """A call of a batch function starts with `size` jobs, or once one has waited for `wait_ms`."""

    size: int
    wait_ms: int


class Wanted(msgspec.Struct, frozen=True, omit_defaults=True):
    """The requirements for running a job that a worker has left for other workers.

    Attributes:
        name: the name of the function.
        args: the names of the arguments, sorted.
        refused: hashes of parameters that do not accept the values, sorted; see also ONLY_FOR.
        why: the reason given by the first worker that left such a job.
    """

    name: str
    args: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()
    why: str = ""

    @property
    def has_bad_arguments(self) -> bool:
        """Whether a worker has the function, and has refused the values of the arguments."""
        return not all(refusal.startswith(ONLY_FOR) for refusal in self.refused)

    @property
    def kind(self) -> str:
        """A name for all jobs with the same requirements."""
        encoded = msgspec.json.encode((self.args, self.refused))
        return f"{self.name}:{hashlib.sha256(encoded).hexdigest()[:_HASH_CHARS]}"


RELEASED = Wanted("@released")
"""The kind of ready jobs that pass a closed gate; any worker of their queue may claim them."""


class KnownFunctions(msgspec.Struct, frozen=True, omit_defaults=True, dict=True):
    """The functions of one release of an application, by name."""

    version: int = VERSION
    functions: dict[str, Parameters] = {}

    @cached_property
    def hash(self) -> str:
        """A hash of these functions and their parameters."""
        return hashlib.sha256(encode_functions(self)).hexdigest()[:_HASH_CHARS]

    @property
    def application(self) -> str:
        """The explicit name of the application; "" if it has none."""
        return next((name for each in self.functions.values() for name in each.applications), "")

    def has_durable(self, among: Collection[str] | None = None) -> bool:
        """Tell whether any function is durable; `among` restricts the check to those names."""
        names = self.functions.keys() if among is None else self.functions.keys() & among
        return any(self.functions[name].version for name in names)

    def can_run(self, wanted: Wanted) -> bool:
        """Tell whether these functions meet a job's requirements, judging by names only."""
        return not self.fault(wanted.name, wanted.args, wanted.refused)

    def fault(self, name: str, args: Collection[str], refused: Collection[str] = ()) -> str:
        """Return why a job cannot be run; "" if it can, judging by names."""
        if self.version > VERSION:
            return ""
        parameters = self.functions.get(name)
        if parameters is None:
            return f"no job function named {name!r}"
        for refusal in refused:
            owner = refusal.removeprefix(ONLY_FOR)
            if owner != refusal and parameters.is_foreign_to(owner):
                return explain_owner(owner)
        if fault := parameters.fault(args):
            return f"{BAD_ARGUMENTS}: {name}: {fault}"
        return f"{BAD_ARGUMENTS}: {name}: refused before" if parameters.types in refused else ""


def wanted_by(job: Job, refused: Collection[str] = (), why: str = "") -> Wanted:
    """Return what a worker needs to run a job."""
    return Wanted(job.name, tuple(sorted(job.args)), tuple(sorted(refused)), why)


def kinds_of(job: Job) -> list[str]:
    """Return the kinds under which a job may be left, unless its values were refused."""
    application = job.headers.get(APPLICATION)
    refusals = [(), (ONLY_FOR + application,)] if application else [()]
    return [wanted_by(job, refused).kind for refused in refusals]


def explain_owner(application: str) -> str:
    """Return why a job waits for another application, and what to do."""
    return (
        f"it belongs to the application {application!r}; start a worker of that application that"
        f" has the function, or if it was renamed, pass former_names=[{application!r}] to its App."
        " If it has dropped the function, cancel the job, and enqueue it from the new owner"
    )


def named_functions_key(places: Places, name: str) -> bytes:
    """Like `last_functions_key`, for an explicit name instead of an import path."""
    return last_functions_key(places, f"@{name}")


def last_functions_key(places: Places, application: str = "") -> bytes:
    """Return the key of the record that outlives an application's workers; the prefix for ""."""
    return places.space + b"application/" + application.encode()


def encode_functions(known: KnownFunctions) -> bytes:
    """Return an encoded record; the same functions always give the same bytes.

    With thousands of functions, schemas, shapes and options are left out in turn to make it fit.
    """
    value = msgspec.json.encode(known, order="deterministic")
    for detail in ("schema", "shapes", "options"):
        if len(value) > VALUE_BYTES_MAX // 2:
            reduced = {
                name: replace(parameters, **{detail: ""})
                for name, parameters in known.functions.items()
            }
            # `unprotected` is the same for the whole application, so one function keeps it.
            reduced |= {
                name: replace(reduced[name], unprotected=()) for name in sorted(reduced)[1:]
            }
            known = replace(known, functions=reduced)
            value = msgspec.json.encode(known, order="deterministic")
    return value


def decode_functions(value: bytes) -> KnownFunctions | None:
    """Return a decoded record; None if it is unreadable."""
    try:
        return msgspec.json.decode(value, type=KnownFunctions)
    except UNREADABLE:
        return None


def decode_wanted(value: bytes) -> Wanted | None:
    """Return decoded requirements; None if they are unreadable."""
    try:
        return msgspec.json.decode(value, type=Wanted)
    except UNREADABLE:
        return None
