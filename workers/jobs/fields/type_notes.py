"""The stored form of a type note: the classes and unset fields that a value's plain form loses.

A note is stored next to its value, and has the checksum of that value. `functions.note_writer`
creates notes, and `functions.note_reader` applies them.
"""

import base64
import functools
import logging
import zlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.fields.headers import HEADERS_BYTES_MAX

NOTE_HEADER = "coord-types."  # followed by the name of an argument
NO_ROOM = "it is too close to the size limit"
SETS = ("set", "frozenset")
_HEADERS_RESERVE_BYTES = 2048  # for the headers that a run adds later
_COMPRESS_ABOVE_BYTES = 200
_EXPANDED_BYTES_MAX = 64 * 1024 * 1024
_COMPRESSED = "z"
_UNCOMPRESSED = "m"


class TypeNode(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The class of a value, and the nodes of those of its parts that need one.

    Attributes:
        name: the class as MODULE:NAME, or the bare name of a built-in container.
        parts: for an object, the nodes by field. For a container, a node or None for each item;
            a dict alternates keys and values. Sets and dicts are in `canonical_order`.
        unset: the fields of a Pydantic model that were not given.
    """

    name: str
    parts: "list[TypeNode | None] | dict[str, TypeNode] | None" = None
    unset: tuple[str, ...] = ()


class NotedValue(NamedTuple):
    """A value in plain form, with its type note."""

    plain: object
    note: str


class NotedArguments(dict[str, object]):
    """Arguments in plain form, with the type notes of some of them."""

    notes: Mapping[str, str] = {}


def with_argument_notes(args: dict[str, object], notes: Mapping[str, str]) -> dict[str, object]:
    """Return arguments that carry type notes; `args` itself if there are no notes."""
    if not notes:
        return args
    noted = NotedArguments(args)
    noted.notes = notes
    return noted


def notes_of(args: Mapping[str, object]) -> Mapping[str, str]:
    """Return the type notes that arguments carry, by name."""
    return args.notes if isinstance(args, NotedArguments) else {}


_pack = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(tuple[int, TypeNode])
# The first ignores the order of keys. The others handle keys that are not text, and huge integers.
_CANONICAL_ENCODERS = (
    msgspec.msgpack.Encoder(order="deterministic").encode,
    _pack,
    msgspec.json.encode,
)


def encode_note(root: TypeNode | None, plain: object) -> str:
    """Return the note for a value in plain form; "" if it needs none."""
    if root is None:
        return ""
    packed = _pack((checksum_of(plain), root))
    if len(packed) > _COMPRESS_ABOVE_BYTES:
        return _COMPRESSED + base64.b64encode(zlib.compress(packed)).decode()
    return _UNCOMPRESSED + base64.b64encode(packed).decode()


def decode_note(note: str) -> tuple[int, TypeNode] | None:
    """Return the checksum and the root of a note; None if it is empty, encrypted or damaged."""
    if not note.startswith((_COMPRESSED, _UNCOMPRESSED)):
        return None
    try:
        packed = base64.b64decode(note[1:])
        if note.startswith(_COMPRESSED):
            packed = zlib.decompressobj().decompress(packed, _EXPANDED_BYTES_MAX)
        return _decoder.decode(packed)
    except (ValueError, zlib.error, *UNREADABLE):
        return None


def checksum_of(plain: object) -> int:
    """Return a checksum of a plain value that stays the same when the value is stored and read."""
    return zlib.crc32(_encode_canonically(plain))


def canonical_order(plain_items: Sequence[object]) -> list[int]:
    """Return the indexes of a set's items or a dict's keys, in an order that storing preserves."""
    encoded = list(map(_encode_canonically, plain_items))
    # The sorted bytes come first, because they do not depend on the order of a nested set.
    return sorted(range(len(encoded)), key=lambda index: (sorted(encoded[index]), encoded[index]))


def _encode_canonically(plain: object) -> bytes:
    for encode in _CANONICAL_ENCODERS:
        try:
            return encode(plain)
        except (TypeError, ValueError, OverflowError):
            continue
    return b""  # storing the value fails too, and reports why


def add_note_headers(
    function: str, headers: Mapping[str, str], notes: Mapping[str, str]
) -> dict[str, str]:
    """Return headers with one more for each argument's note; warn about notes that do not fit.

    Schedules and pipelines carry their notes in this way.
    """
    extended = dict(headers)
    free_bytes = HEADERS_BYTES_MAX - _HEADERS_RESERVE_BYTES
    for argument, note in notes.items():
        name = NOTE_HEADER + argument
        extended[name] = note
        if sum(len(text.encode()) for pair in extended.items() for text in pair) > free_bytes:
            del extended[name]
            warn_of_lost_types(
                f"job {function}: argument {argument!r}",
                "it has too many different objects for a schedule or a pipeline",
            )
    return extended


def notes_in_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the notes that `add_note_headers` has added, by argument."""
    return {
        name.removeprefix(NOTE_HEADER): note
        for name, note in headers.items()
        if name.startswith(NOTE_HEADER)
    }


def without_notes(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that are not notes."""
    return {name: text for name, text in headers.items() if not name.startswith(NOTE_HEADER)}


def comparable_notes(notes: Mapping[str, str]) -> dict[str, object]:
    """Return notes in a form that stays equal when a class moves to another module."""
    forms: dict[str, object] = {}
    for name, note in notes.items():
        decoded = decode_note(note)
        forms[name] = _strip_modules(decoded[1]) if decoded else note
    return forms


def _strip_modules(node: TypeNode | None) -> TypeNode | None:
    if node is None:
        return None
    parts = node.parts
    if isinstance(parts, dict):
        parts = {name: _strip_modules(part) or part for name, part in parts.items()}
    elif parts:
        parts = list(map(_strip_modules, parts))
    return TypeNode(node.name.partition(":")[2] or node.name, parts, node.unset)


@functools.lru_cache(1024)
def warn_of_lost_types(subject: str, reason: str) -> None:
    """Log, once per process, that a value is restored from its annotation alone."""
    logging.getLogger("coord.workers").warning(
        "%s may not keep its class or its unset fields, because %s", subject, reason
    )
