"""Decodes the Base64 text of tokens, keys, invitations and certificates."""

import base64

_TO_STANDARD = str.maketrans("-_", "+/")


def decode_base64(text: str, *, validate: bool = False) -> bytes:
    """Decode padded Base64 in the standard or the URL-safe alphabet.

    Python 3.15 deprecates passing the standard alphabet to its URL-safe decoders.

    Raises:
        ValueError: the padding is wrong, the text is not ASCII, or `validate` is set and a
            character is in neither alphabet.
    """
    return base64.b64decode(text.translate(_TO_STANDARD), validate=validate)
