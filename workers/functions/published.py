"""The options and the signature of a job function in the form that workers publish, and back."""

import functools
from inspect import Parameter
from inspect import Signature as PythonSignature

import attrs
import msgspec

from coord.errors import Misuse
from coord.workers.functions.arguments import Signature
from coord.workers.functions.schemas import json_text, schema_of
from coord.workers.functions.shapes import ANY, shape_of, type_of
from coord.workers.functions.task_arguments import AllArguments, is_key_function
from coord.workers.jobs.calls.options import JobOptions, options_from_data
from coord.workers.jobs.fields.encoded import ENCRYPTED
from coord.workers.jobs.fleet.functions import Parameters

SHAPE_BYTES_MAX = 2_000
_IN_CODE = "in code"  # in place of a unique key that only the application can compute


def with_declaration(
    parameters: Parameters, options: JobOptions, signature: Signature
) -> Parameters:
    """Add a function's non-default options, argument shapes and schema to `parameters`."""
    defaults = JobOptions()
    all_options = attrs.asdict(options, recurse=False)
    changed_options = {
        name: value for name, value in all_options.items() if value != getattr(defaults, name)
    }
    is_secret = any(codec_name.startswith(ENCRYPTED) for codec_name in parameters.codecs)
    if options.unique is not None and (is_secret or is_key_function(options.unique.key)):
        changed_options["unique"] = _IN_CODE
    elif options.unique is not None and isinstance(options.unique.key, AllArguments):
        # None stands for all arguments.
        changed_options["unique"] = attrs.asdict(options.unique) | {"key": None}
    shapes = {parameter.name: shape_of(parameter.annotation) for parameter in signature.parameters}
    shapes = {
        name: shape
        for name, shape in shapes.items()
        if shape != ANY and len(_to_json(shape)) <= SHAPE_BYTES_MAX
    }
    schema = json_text(schema_of(signature, with_defaults=not is_secret))
    return msgspec.structs.replace(
        parameters, options=_to_json(changed_options), shapes=_to_json(shapes), schema=schema
    )


@functools.lru_cache(maxsize=1024)
def options_from(parameters: Parameters) -> tuple[JobOptions, tuple[str, ...]]:
    """Return the declared options, and the names of those that cannot be rebuilt here."""
    options = JobOptions()
    missing = []
    published = msgspec.json.decode(parameters.options)
    latest_wins = {"latest_wins": published.pop("latest_wins", False)}
    unique = published.get("unique")
    if isinstance(unique, dict) and unique["key"] is None:
        unique["key"] = AllArguments.in_scope(unique["scope"], parameters.positional or ())
    for name, value in published.items():
        try:
            changes = {name: value} | (latest_wins if name == "partition" else {})
            options = options.changed(options_from_data(changes))
        except Misuse:
            missing.append(name)
    return options, tuple(missing)


@functools.lru_cache(maxsize=1024)
def signature_from(name: str, parameters: Parameters) -> Signature:
    """Rebuild a signature from published parameters; it may accept more than the original."""
    shapes = msgspec.json.decode(parameters.shapes or "{}")
    defaults = dict.fromkeys(parameters.required, Parameter.empty) | dict.fromkeys(
        parameters.optional
    )
    keyword_parameters = [
        Parameter(
            argument,
            Parameter.KEYWORD_ONLY,
            default=default,
            annotation=type_of(shapes.get(argument)),
        )
        for argument, default in defaults.items()
    ]
    if parameters.extra:
        keyword_parameters.append(Parameter("__others", Parameter.VAR_KEYWORD))

    def stand_in() -> None: ...

    vars(stand_in)["__signature__"] = PythonSignature(keyword_parameters)
    return Signature(name, stand_in)


def _to_json(value: object) -> str:
    return msgspec.json.encode(value, order="deterministic", enc_hook=str).decode()
