"""The codecs of an application, applied one after the other to each argument and result."""

import base64
import binascii
import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
lazy import asyncio

import msgspec

from coord.errors import Misuse
from coord.workers.jobs.fields.bad_arguments import not_kept
from coord.workers.jobs.fleet.space_rules import SpaceRules
from coord.workers.jobs.job import HEADLINE_CHARS_MAX, Attempt, JobOutcome, is_json, own_args
lazy from coord.recipes.blobs import BlobStore
lazy from coord.recipes.parts.decoding import UNREADABLE
lazy from coord.workers.codecs.codec import Codec, Undecodable
lazy from coord.workers.codecs.compression import Compression
lazy from coord.workers.codecs.error_outlines import outline_of, without_outlines
lazy from coord.workers.jobs.fields.encoded import (
    ENCODED,
    ENCRYPTED,
    MARK,
    SEAL,
    START,
    describe_codecs,
    describe_encoded_values,
    encoded_text,
    is_encoded,
    is_marked,
    marks_of,
)
lazy from coord.workers.jobs.fields.tracebacks import headline

RESULT = "the result"
OUTPUT = "the output"
_CALL = "the seal"
_RUN = "a run"
_CHECKPOINT = "a checkpoint"
_PROGRESS = ("a job", "the progress")  # the reader of a report may not know the function's name
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,100}")
_JSON = b"j"
_MSGPACK = b"m"

type RevealCosts = Callable[[str, str, Iterable[str], Mapping[str, object]], dict[str, int]]
"""Returns a job's units by cost, given its function, queue, limits and plain arguments."""


class Codecs:
    """A chain of codecs.

    A "mark" is an additional argument that names a codec which was applied to the arguments. A
    "seal" is an encoded hash of the arguments, which shows whether they were changed.
    """

    def __init__(self, codecs: Iterable[Codec], *, strict: bool = False) -> None:
        """Take the codecs in the order in which they encode.

        With `strict`, an encrypting codec acts as if `required` and `covers_output` were set.

        Raises:
            Misuse: a codec has the wrong type or an invalid or duplicate name, or is out of order.
        """
        self._codecs = tuple(codecs)
        if not all(isinstance(codec, Codec) for codec in self._codecs):
            raise Misuse(f"codecs {self._codecs!r:.200}: must be a list of Codec objects")
        _check_order(self._codecs)
        decoders = [*codec.decoders.items() for codec in self._codecs]
        self._decoders = dict(decoders)
        self.names = tuple(sorted(self._decoders))
        """The names of all codecs that this chain can decode."""
        if len(self.names) < len(decoders) or not all(map(_NAME.fullmatch, self.names)):
            detail = (
                f"codecs {self.names}: each codec needs a unique name made of letters and digits"
            )
            raise Misuse(detail)
        encrypting_codecs = [codec for codec in self._codecs if codec.name.startswith(ENCRYPTED)]
        self.encrypts = bool(encrypting_codecs)
        enforced_codecs = encrypting_codecs if strict else []
        self.covers_output = bool(enforced_codecs) or any(
            codec.covers_output for codec in self._codecs
        )
        self.blocks = any(codec.blocks for codec in self._codecs)
        sealing_codecs = enforced_codecs + [
            codec for codec in self._codecs if codec.sealed or codec.required
        ]
        self._sealing_names = {*codec.decoders for codec in sealing_codecs}
        self.seals = bool(self._sealing_names)
        self._is_required = bool(enforced_codecs) or any(codec.required for codec in self._codecs)
        self.follows_space = not self._is_required and any(
            codec.required is None for codec in sealing_codecs
        )
        """Whether the job space decides if seals are required."""
        self.expects_seal = self._is_required or self.follows_space
        """Whether new calls must be sealed, even if workers still run older ones without a seal."""
        self.space_rules = SpaceRules()
        """The rules of the space whose jobs this process runs."""
        self.reveal_costs: RevealCosts | None = None
        """Set if the application declares a limit that must read an encrypted argument."""

    @property
    def requires_seal(self) -> bool:
        """Whether calls, signals and parameters without a seal are rejected."""
        return self._is_required or (self.follows_space and self.space_rules.requires_seal)

    def encode_args(
        self, job: str, args: Mapping[str, object], added: Collection[str] = ()
    ) -> dict[str, object]:
        """Return arguments as they are stored, with the marks of the codecs that were applied.

        `added` names the arguments that a pipeline adds later, which a seal must leave open.

        Raises:
            BadArguments, Misuse, StorageUnavailable: an argument cannot be stored.
        """
        try:
            stored = {
                name: self._encode(job, _describe_argument(name), args[name]) for name in args
            }
        except (TypeError, OverflowError, RecursionError, UnicodeError) as error:
            raise not_kept(job, args, _serialize, error) from None
        codec_names = sorted({*names for names, _ in stored.values()})
        if not codec_names:
            return self.with_seal(job, args, added)
        marks = {MARK + name: True for name in codec_names}
        return self.with_seal(job, {name: stored[name][1] for name in stored} | marks, added)

    def with_seal(
        self, job: str, stored: Mapping[str, object], added: Collection[str] = ()
    ) -> dict[str, object]:
        """Return the encoded arguments with a seal added, if the codecs use seals.

        An existing valid seal is kept. The seal does not cover the arguments named in `added`.
        """
        if not self.seals or not self.seal_fault(job, stored):
            return dict(stored)
        seal = str(self.encode(job, _CALL, [_hash_args(stored, added), *added]))
        return {**stored, SEAL: seal} | marks_of([seal])

    def seal_fault(self, job: str, stored: Mapping[str, object]) -> str:
        """Return why the seal of the stored arguments is missing or invalid, or "" if valid."""
        if not self.is_sealed(stored.get(SEAL)):
            return "its call is not sealed; if you trust it, run `coord job seal`"
        try:
            digest, *added = msgspec.convert(self.decode(job, _CALL, stored[SEAL]), list[str])
        except Undecodable as error:
            return str(error)
        if digest == _hash_args(stored, added):
            return ""
        return "its arguments were changed or mixed with those of another job"

    def is_sealed(self, stored: object) -> bool:
        """Tell whether a value names a sealing codec, so that decoding it proves its origin."""
        match = ENCODED.fullmatch(stored) if isinstance(stored, str) else None
        return match is not None and not self._sealing_names.isdisjoint(match[1].split())

    def encode_params(self, params: Mapping[str, object]) -> dict[str, object]:
        """Encode run parameters if the codecs use seals; sealed values are left unchanged."""
        if not self.seals:
            return dict(params)
        return {
            name: value
            if self.is_sealed(value)
            else self.encode(_RUN, _describe_parameter(name), value)
            for name, value in params.items()
        }

    def decode_params(self, stored: Mapping[str, object]) -> dict[str, object]:
        """Decode the stored parameters of a run, reversing `encode_params`.

        Raises:
            Undecodable, StorageUnavailable: see Codec.
        """
        return {name: self.decode(_RUN, _describe_parameter(name), stored[name]) for name in stored}

    def decode_args(self, job: str, args: Mapping[str, object]) -> dict[str, object]:
        """Decode the stored arguments of a job, and remove the codec marks.

        Raises:
            Undecodable, StorageUnavailable: see Codec.
        """
        if not is_marked(args):
            return dict(args)
        return {
            name: self.decode(job, _describe_argument(name), value)
            for name, value in args.items()
            if not name.startswith(MARK)
        }

    def encode(self, job: str, part: str, plain: object) -> object:
        """Encode one value for storage; `part` names its role, such as RESULT or OUTPUT."""
        return self._encode(job, part, plain)[1]

    def decode(self, job: str, part: str, stored: object) -> object:
        """Decode one stored value. A value that is not encoded is returned unchanged.

        Raises:
            Undecodable, StorageUnavailable: see Codec.
        """
        match = ENCODED.fullmatch(stored) if isinstance(stored, str) else None
        if match is None:
            return stored
        place = _describe_place(job, part)
        try:
            data = base64.b64decode(match[2])
            for name in reversed(match[1].split()):
                if name not in self._decoders:
                    raise Undecodable(
                        f"it is {describe_codecs(name)}, which this program cannot decode"
                    )
                data = self._decoders[name](data, place)
            return (msgspec.json if data[:1] == _JSON else msgspec.msgpack).decode(data[1:])
        except (Undecodable, binascii.Error, *UNREADABLE) as error:
            raise Undecodable(f"{place.decode()} cannot be read: {error}") from None

    def decode_output(self, job: str, text: str) -> str:
        """Decode an attempt's error or log, replacing undecodable parts with the reason."""

        def decode_match(match: re.Match[str]) -> str:
            try:
                return str(self.decode(job, OUTPUT, match[0]))
            except Undecodable as error:
                return f"({error})"

        return ENCODED.sub(decode_match, without_outlines(text))

    def with_decoded_output(self, outcome: JobOutcome) -> JobOutcome:
        """Apply `decode_output` to the error and the log of each attempt in an outcome."""

        def decoded[E: (Attempt, JobOutcome)](ended: E) -> E:
            cause, log = (
                self.decode_output(outcome.name, text) for text in (ended.cause, ended.log)
            )
            return msgspec.structs.replace(ended, cause=cause, log=log)

        history = tuple(map(decoded, outcome.history))
        return msgspec.structs.replace(decoded(outcome), history=history)

    def encode_error(self, job: str, text: str, error: BaseException) -> str:
        """Encode the text of an error, after a readable outline by which errors are grouped."""
        encoded = str(self.encode(job, OUTPUT, text))
        if not is_encoded(encoded):
            return encoded
        return outline_of(error, text, self.fingerprint) + encoded

    def encode_headline(self, job: str, text: str, encoded_error: str) -> str:
        """Return a short form of `encode_error`'s result for `text`; "" if that is not encoded."""
        outline, start, _ = encoded_error.partition(START)
        if not start:
            return ""
        line = str(self.encode(job, OUTPUT, headline(text)[:HEADLINE_CHARS_MAX]))
        return outline + line if is_encoded(line) else line

    def encode_progress(self, message: str) -> str:
        """Encode a progress message, if the codecs cover output."""
        return str(self.encode(*_PROGRESS, message)) if message and self.covers_output else message

    def decode_progress(self, stored: str) -> str:
        """Reverse `encode_progress`; if the codecs cannot, describe the encoding instead."""
        try:
            return str(self.decode(*_PROGRESS, stored))
        except Undecodable:
            return describe_encoded_values(stored)

    def encode_checkpoint(self, job: str, position: str, previous: str) -> str:
        """Encode a position in JSON that replaces the stored checkpoint `previous`.

        An unchanged position keeps its stored form, because a new checkpoint counts as progress.
        """
        with suppress(Undecodable):
            if self.decode_checkpoint(job, previous) == position:
                return previous
        if not self.covers_output:
            return position
        return str(self.encode(job, _CHECKPOINT, position))

    def decode_checkpoint(self, job: str, stored: str) -> str:
        """Reverse `encode_checkpoint`. No JSON looks like an encoded value, so both can be stored.

        Raises:
            Undecodable, StorageUnavailable: see Codec.
        """
        return str(self.decode(job, _CHECKPOINT, stored))

    def blocks_for(self, text: str) -> bool:
        """Tell whether decoding a stored text may block."""
        match = ENCODED.fullmatch(text) if self.blocks else None
        codec_names = match[1].split() if match else []
        return any(
            name in codec.decoders for codec in self._codecs if codec.blocks for name in codec_names
        )

    def fingerprint(self, key: bytes) -> bytes:
        """Pass a unique key through every codec, and return the bytes to hash instead."""
        for codec in self._codecs:
            key = codec.fingerprint(key)
        return key

    def _encode(self, job: str, part: str, plain: object) -> tuple[list[str], object]:
        """Return the names of the codecs that applied to a value, and its stored form."""
        data = _serialize(plain)
        place = _describe_place(job, part)
        names = []
        for codec in self._codecs:
            if (encoded := codec.encode(data, place)) is not None:
                data = encoded
                names.append(codec.name)
        # A text that only looks encoded is wrapped, so that it comes back as it is.
        return names, encoded_text(names, data) if names or is_encoded(plain) else plain


async def run_without_blocking[R](codecs: Codecs | None, work: Callable[[], R]) -> R:
    """Call `work`, in a thread if any of the codecs does blocking I/O."""
    return await asyncio.to_thread(work) if codecs is not None and codecs.blocks else work()


def _check_order(codecs: Iterable[Codec]) -> None:
    """Refuse a codec that would see only the reference to a large value, unless that is safe."""
    follows_blob_store = False
    for codec in codecs:
        if follows_blob_store and not isinstance(codec, Compression):
            detail = f"large values would be stored without {type(codec).__name__}"
            raise Misuse(f"codecs: {detail}; put LargeValues last")
        follows_blob_store |= isinstance(codec, BlobStore)


def _describe_argument(name: str) -> str:
    return f"argument {name}"


def _describe_parameter(name: str) -> str:
    return f"parameter {name}"


def _hash_args(stored: Mapping[str, object], added: Collection[str]) -> str:
    """Return the SHA-256 of a call's arguments, excluding codec marks and `added` names."""
    args = own_args(dict(stored))
    names = sorted(name for name in args if name not in added and not name.startswith(MARK))
    return hashlib.sha256(
        msgspec.msgpack.encode([(name, args[name]) for name in names])
    ).hexdigest()


def _describe_place(job: str, part: str) -> bytes:
    """Return the `place` argument for codecs, such as b"the result of resize"."""
    return f"{part} of {job}".encode()


def _serialize(plain: object) -> bytes:
    """Serialize a value as JSON if possible, or else msgpack, after a format byte."""
    if is_json(plain):
        return _JSON + msgspec.json.encode(plain)
    return _MSGPACK + msgspec.msgpack.encode(plain)
