"""Lets the steward, which has no keys, recognise the encrypted constants of a stage's jobs.

Encrypting a value twice gives different texts. So a program that replaces a schedule's pipeline
compares the decrypted arguments, and an unchanged call keeps its stored texts. If the key has
changed, or an equal value is spelt differently, the call instead lists the digests of its former
texts in a header.
"""

import hashlib
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable
from coord.workers.codecs.type_notes import unseal_note_headers
from coord.workers.jobs.fields.encoded import SEAL, is_marked, split_encoded
from coord.workers.jobs.fields.headers import FORMER_CONSTANTS
from coord.workers.jobs.fields.type_notes import decode_note, notes_in_headers
from coord.workers.pipelines.items.canonical_form import canonical_form
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage, map_calls

_FORMER_MAX = 16  # changes of the key that a call remembers
_DIGEST_CHARS = 24


def digest_of_constants(args: Mapping[str, object]) -> str:
    """Return a hash of the stored texts of the encoded arguments."""
    _, encoded = split_encoded(args)
    encoded.pop(SEAL, None)
    packed = msgspec.json.encode(encoded, order="deterministic")
    return hashlib.sha256(packed).hexdigest()[:_DIGEST_CHARS]


def list_equal_constants(call: JobTemplate) -> list[str]:
    """Return the digests of all stored texts that a call's constants have had, newest first."""
    return [digest_of_constants(call.args), *call.headers.get(FORMER_CONSTANTS, "").split()]


def without_former_constants(call: JobTemplate) -> JobTemplate:
    """Return a call as it was declared."""
    headers = call.headers
    return call._with_headers(headers) if headers.pop(FORMER_CONSTANTS, None) else call


def keep_constants(old: Pipeline | None, new: Pipeline, codecs: Codecs | None) -> Pipeline:
    """Return a pipeline that replaces `old`, in which the unchanged calls can be recognised.

    Raises:
        StorageUnavailable: see Codec.
    """
    if old is None or codecs is None or old == new:
        return new
    earlier: dict[object, dict[str, JobTemplate]] = {}
    for stage in old.stages:
        for call in stage.calls:
            for meaning in _decode(call, codecs):
                earlier.setdefault(meaning, {})[stage.name] = call

    def keep(call: JobTemplate, stage: Stage) -> JobTemplate:
        meanings = _decode(call, codecs)
        if not (by_stage := next(filter(None, map(earlier.get, meanings)), None)):
            return call
        former = by_stage.get(stage.name) or next(iter(by_stage.values()))  # it may be renamed
        digests = list_equal_constants(former)
        if former.args == call.args:
            del digests[0]
        elif meanings[0] in earlier and former.args.keys() == call.args.keys():  # with the marks
            # The seal is made again, because the stage may now add other arguments.
            args = {name: value for name, value in former.args.items() if name != SEAL}
            call = replace(call, args=codecs.with_seal(call.name, args, stage.added_args))
            del digests[0]
        header = {FORMER_CONSTANTS: " ".join(digests[:_FORMER_MAX])} if digests else {}
        return call._with_headers(call.headers | header)

    return map_calls(new, keep)


def _decode(call: JobTemplate, codecs: Codecs) -> tuple[object, ...]:
    """Return a call's function and decoded arguments: as they are spelt, and in canonical form.

    The tuple is empty if no argument can be decoded.
    """
    try:
        args = codecs.decode_args(call.name, call.args) if is_marked(call.args) else {}
    except Undecodable:
        return ()
    if not args:
        return ()
    notes = notes_in_headers(unseal_note_headers(codecs, call.name, call.headers))
    roots = {name: decoded[1] for name in notes if (decoded := decode_note(notes[name]))}
    forms = frozenset((name, canonical_form(args[name], roots.get(name))) for name in args)
    spelling = repr((call.name, sorted(args.items())))  # `repr` tells 1 from True
    return spelling, (call.name, forms)
