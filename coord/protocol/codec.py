"""Encodes and decodes frames and log payloads; all malformed input raises the same error.

Decoders are stateless, built once per type and shared. A log payload starts with a version byte, so
that later formats can be recognized.
"""

from typing import Any

import msgspec

from coord.errors import ErrorCode, ProtocolError
from coord.protocol.frames import Batch, Budget, ClientFrame, NodeFrame

BATCH_VERSION = 1  # without a budget; only read
BUDGET_VERSION = 2  # with a budget, which an older member must not ignore in silence

_encoder = msgspec.msgpack.Encoder()


class Codec[T]:
    """Encodes and decodes one type (often a union of frames)."""

    def __init__(self, kind: Any) -> None:
        self._decoder: msgspec.msgpack.Decoder[T] = msgspec.msgpack.Decoder(kind)

    def encode(self, value: T) -> bytes:
        """Return the msgpack form of `value`. Equal values give equal bytes."""
        return _encoder.encode(value)

    def decode(self, encoded: bytes | memoryview) -> T:
        """Decode `encoded`.

        Raises:
            ProtocolError: for any bytes that are not exactly one valid value.
        """
        try:
            return self._decoder.decode(encoded)
        except (msgspec.MsgspecError, UnicodeDecodeError, OverflowError, RecursionError) as error:
            raise ProtocolError(f"malformed message: {error}", ErrorCode.MALFORMED) from error


client_frames: Codec[ClientFrame] = Codec(ClientFrame)
node_frames: Codec[NodeFrame] = Codec(NodeFrame)
_batches: Codec[Batch] = Codec(Batch)


def encode_batch(
    time_ms: int, frames: tuple[bytes, ...], budget: Budget, unix_ms: int = 0
) -> bytes:
    """Build a log payload from write frames in their encoded form, without re-encoding them.

    Args:
        time_ms: cluster time of the entry, milliseconds.
        frames: each the bytes of one WriteFrame, already decoded once and found valid.
        budget: what its operations may cost.
        unix_ms: the leader's wall clock, if it has one.
    """
    raw = tuple(map(msgspec.Raw, frames))
    fields = (time_ms, raw, budget, unix_ms) if unix_ms else (time_ms, raw, budget)
    return bytes((BUDGET_VERSION,)) + _encoder.encode(fields)


def decode_batch(payload: bytes) -> Batch:
    """Decode a log payload.

    Raises:
        ProtocolError: unknown version, or not a batch.
    """
    if not payload or payload[0] not in (BATCH_VERSION, BUDGET_VERSION):
        found = payload[0] if payload else "nothing"
        raise ProtocolError(
            f"log payload version {found}; this build reads {BATCH_VERSION} and {BUDGET_VERSION}",
            ErrorCode.WRONG_VERSION,
        )
    return _batches.decode(memoryview(payload)[1:])
