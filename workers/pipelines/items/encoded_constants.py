"""Lets the steward see that the encrypted arguments of a stage have not changed.

With `item_key`, a rerun skips the items whose arguments equal those of the earlier run. The steward
compares them, but it has no encryption keys, and encrypting a value twice gives two different
ciphertexts. So each deployment would seem to change the *constants* of a stage: the arguments that
are written in the pipeline's definition.

The program that replaces the pipeline of a schedule does have the keys. It decrypts the old and the
new constants of each call. If they are equal, it does one of two things:

- Usually, it stores the old ciphertexts again.
- If it cannot, because the key has changed or the value is spelt differently, it stores the new
  ciphertexts. The header `FORMER_CONSTANTS` then lists the digests of the old ones.
"""

import hashlib
from collections.abc import Mapping

import msgspec
from attrs import frozen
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
    """Return a hash of the ciphertexts among the arguments."""
    _, encoded = split_encoded(args)
    encoded.pop(SEAL, None)
    packed = msgspec.json.encode(encoded, order="deterministic")
    return hashlib.sha256(packed).hexdigest()[:_DIGEST_CHARS]


def list_equal_constants(call: JobTemplate) -> list[str]:
    """Return the digests of all ciphertexts that a call's constants have had, newest first."""
    return [digest_of_constants(call.args), *_list_former_digests(call)]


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
    old_calls = _OldCalls(old, codecs)
    return map_calls(new, old_calls.link)


@frozen
class _Decrypted:
    """The function and the decrypted arguments of a call, in two forms that can be compared.

    Attributes:
        spelling: equal only for calls that are written in the same way.
        meaning: also equal for other spellings of the same values; see `canonical_form`.
    """

    spelling: str
    meaning: tuple[str, frozenset[object]]


class _OldCalls:
    """The calls of a replaced pipeline that have encrypted arguments."""

    def __init__(self, pipeline: Pipeline, codecs: Codecs) -> None:
        self._codecs = codecs
        # The inner dictionaries are keyed by the name of the stage.
        self._by_spelling: dict[str, dict[str, JobTemplate]] = {}
        self._by_meaning: dict[object, dict[str, JobTemplate]] = {}
        for stage in pipeline.stages:
            for call in stage.calls:
                if decrypted := _decrypt(call, codecs):
                    self._by_spelling.setdefault(decrypted.spelling, {})[stage.name] = call
                    self._by_meaning.setdefault(decrypted.meaning, {})[stage.name] = call

    def link(self, call: JobTemplate, stage: Stage) -> JobTemplate:
        """Return a new call in a form that shows the steward which old call it equals, if any."""
        if (decrypted := _decrypt(call, self._codecs)) is None:
            return call
        spelt_alike = self._by_spelling.get(decrypted.spelling)
        equal_calls = spelt_alike or self._by_meaning.get(decrypted.meaning)
        if not equal_calls:
            return call
        # The stage may have been renamed, and then any equal call will do.
        old_call = equal_calls.get(stage.name) or next(iter(equal_calls.values()))
        if old_call.args == call.args:
            return _with_former_digests(call, _list_former_digests(old_call))
        # The names of stored arguments include marks, which change with the codec and its key.
        if spelt_alike and old_call.args.keys() == call.args.keys():
            # The seal is made again, because the stage may now add other arguments.
            old_args = {name: value for name, value in old_call.args.items() if name != SEAL}
            sealed_args = self._codecs.with_seal(call.name, old_args, stage.added_args)
            call = replace(call, args=sealed_args)
            return _with_former_digests(call, _list_former_digests(old_call))
        return _with_former_digests(call, list_equal_constants(old_call))


def _list_former_digests(call: JobTemplate) -> list[str]:
    return call.headers.get(FORMER_CONSTANTS, "").split()


def _with_former_digests(call: JobTemplate, digests: list[str]) -> JobTemplate:
    header = {FORMER_CONSTANTS: " ".join(digests[:_FORMER_MAX])} if digests else {}
    return call._with_headers(call.headers | header)


def _decrypt(call: JobTemplate, codecs: Codecs) -> _Decrypted | None:
    """Decrypt a call; return None if it has no encrypted argument, or the key is missing."""
    try:
        args = codecs.decode_args(call.name, call.args) if is_marked(call.args) else {}
    except Undecodable:
        return None
    if not args:
        return None
    notes = notes_in_headers(unseal_note_headers(codecs, call.name, call.headers))
    type_roots = {name: decoded[1] for name in notes if (decoded := decode_note(notes[name]))}
    forms = frozenset((name, canonical_form(args[name], type_roots.get(name))) for name in args)
    spelling = repr((call.name, sorted(args.items())))  # `repr` tells 1 from True
    return _Decrypted(spelling, meaning=(call.name, forms))
