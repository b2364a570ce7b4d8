"""The position from which a job or a step continues."""

import msgspec

from coord.errors import ErrorCode, error_from

POSITION_BYTES_MAX = 4_000  # a pipe takes this in one piece, so an interruption cannot cut it


def encode_position(position: object) -> str:
    """Return a position as JSON.

    Raises:
        Misuse: JSON does not restore it exactly, or takes more than POSITION_BYTES_MAX bytes.
    """
    try:
        encoded = msgspec.json.encode(position)
        is_exact = msgspec.json.decode(encoded) == position
    except TypeError, ValueError:
        is_exact = False
    if not is_exact or len(encoded) > POSITION_BYTES_MAX:
        detail = f"position {position!r:.100}: must be numbers, strings, lists and dicts"
        detail += f" that take at most {POSITION_BYTES_MAX} bytes as JSON"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return encoded.decode()
