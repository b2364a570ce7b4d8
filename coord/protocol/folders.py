"""What a folder of keys is, for members and clients alike."""

DECLARATIONS = b"coord.recipes/"
"""Followed by the prefix of a recipe, the folder in which programs declare that they use it."""


def folder_of(key: bytes, depth: int) -> tuple[bytes, bytes]:
    """Return a key up to and with its `depth`-th slash, and the first key after that folder.

    A key with fewer slashes stands for itself.
    """
    parts = key.split(b"/", depth)
    if len(parts) <= depth:
        return key, key + b"\0"
    stem = key[: -len(parts[-1]) - 1]
    return stem + b"/", stem + b"0"  # the byte after the slash


def in_subfolder(key: bytes, prefix: bytes, subfolder: bytes) -> bool:
    """Tell whether a key goes on with `subfolder` after the first slash behind its prefix."""
    end = key.find(b"/", len(prefix)) + 1
    return not subfolder or (end > 0 and key.startswith(subfolder, end))
