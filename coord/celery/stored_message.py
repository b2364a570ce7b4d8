"""The format in which messages are stored: the body as bytes, everything else as JSON text."""

import msgspec


class StoredMessage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One message.

    Attributes:
        head: headers, properties and content type, as JSON written by kombu.
        body: the encoded body.
        expires_unix_ms: not delivered after this time; 0 if it does not expire.
        large_body: a reference to the body if it is large, see `large_values.py`; `body` is then
            empty.
        sent_unix_ms: by the sender's clock, for revocations; 0 before coord 0.6.0. A successor has
            that of the message before it, see `successors.py`.
    """

    head: str
    body: bytes
    expires_unix_ms: int = 0
    large_body: bytes = b""
    sent_unix_ms: int = 0


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(StoredMessage)


def encode_message(message: StoredMessage) -> bytes:
    """Return the value to store."""
    return _encoder.encode(message)


def decode_message(value: bytes) -> StoredMessage:
    """Return the message in a stored value.

    Raises:
        msgspec.DecodeError: the value is not a message.
    """
    return _decoder.decode(value)
