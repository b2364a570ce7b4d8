"""Applies the codecs of an application to the values that its durable functions store.

A sealed value is a msgpack extension around the text that codecs make of any value. No plain value
has that form, so sealed and plain values can be mixed in one journal.
"""

from collections.abc import Awaitable
from functools import partial

import msgspec

from coord.workers.codecs.chain import Codecs, run_without_blocking
lazy from coord.workers.jobs.fields.encoded import describe_encoded_values
lazy from coord.workers.jobs.operations.signals import Seal

_EXTENSION = 1
_EXTENSION_HEADS = frozenset(b"\xc7\xc8\xc9\xd4\xd5\xd6\xd7\xd8")
# A fixed place, because the sender of a signal does not know the function's name.
_PLACE = ("a durable function", "a value")
_NO_CODECS = Codecs(())


def seal(codecs: Codecs | None, packed: bytes) -> bytes:
    """Apply the codecs to a msgpack value. The result is also valid msgpack.

    Raises:
        Misuse, StorageUnavailable: see Codec.
    """
    text = codecs and codecs.encode(*_PLACE, packed)
    if not isinstance(text, str):
        return packed
    return msgspec.msgpack.encode(msgspec.msgpack.Ext(_EXTENSION, text.encode()))


def make_sealer(codecs: Codecs | None) -> Seal | None:
    """Return an async `seal` function for a `JobStore`'s signals, or None without codecs."""
    if codecs is None:
        return None

    def seal_async(packed: bytes) -> Awaitable[bytes]:
        return run_without_blocking(codecs, partial(seal, codecs, packed))

    return seal_async


def lacks_seal(codecs: Codecs | None, stored: bytes) -> bool:
    """Tell whether the codecs require a seal that a value does not have."""
    return (
        codecs is not None
        and codecs.requires_seal
        and not codecs.is_sealed(_extract_sealed_text(stored))
    )


def unseal(codecs: Codecs | None, stored: bytes) -> bytes:
    """Reverse `seal`. A value that is not sealed is returned unchanged.

    Raises:
        Undecodable, StorageUnavailable: see Codec.
    """
    text = _extract_sealed_text(stored)
    packed = text and (codecs or _NO_CODECS).decode(*_PLACE, text)
    return packed if isinstance(packed, bytes) else stored


async def unseal_async(codecs: Codecs | None, stored: bytes) -> bytes:
    """Like `unseal`, with a thread only for a value that would block the event loop."""
    blocks = codecs is not None and codecs.blocks_for(_extract_sealed_text(stored))
    return await run_without_blocking(codecs if blocks else None, partial(unseal, codecs, stored))


def describe_sealed(stored: bytes) -> str:
    """Describe the encoding of a value, such as "encrypted (key 3)"; "" if it is plain."""
    return describe_encoded_values(_extract_sealed_text(stored))


def _extract_sealed_text(stored: bytes) -> str:
    """Return the encoded text inside a sealed value, or "" if the value is not sealed."""
    if not stored or stored[0] not in _EXTENSION_HEADS:
        return ""
    unpacked = msgspec.msgpack.decode(stored)
    is_sealed = isinstance(unpacked, msgspec.msgpack.Ext) and unpacked.code == _EXTENSION
    return bytes(unpacked.data).decode(errors="replace") if is_sealed else ""
