"""The stored form of values that codecs have encoded. Inspecting it needs no codec.

Such a value is a text: `@encoded(zlib aes-gcm.3)`, which names the codecs in the order of their
use, and its bytes in base64. A job with such arguments also has an argument `@codec.NAME` for each
codec, so that a worker without it leaves the job to others. The argument `@codec.seal` is an
encoded value that binds all the others together.
"""

import base64
import re
from collections.abc import Iterable, Mapping

MARK = "@codec."
SEAL = f"{MARK}seal"
START = "@encoded("
ENCODED = re.compile(r"@encoded\(([\w. -]*)\)([A-Za-z0-9+/]*={0,2})")
ENCRYPTED = "aes-gcm."
_WORDS = {"zlib": "compressed", "stored": "stored outside"}


def encoded_text(names: Iterable[str], data: bytes) -> str:
    """Format encoded bytes as `@encoded(NAMES)BASE64`, where `names` are the codecs used."""
    return f"{START}{' '.join(names)}){base64.b64encode(data).decode()}"


def is_encoded(value: object) -> bool:
    """Tell whether a value is a string of the form `@encoded(NAMES)BASE64`."""
    return isinstance(value, str) and ENCODED.fullmatch(value) is not None


def end_of_text(text: str, chars: int) -> str:
    """Return the last characters of a text; more if the cut would destroy an encoded value."""
    cut = max(0, len(text) - chars)
    encoded = ENCODED.match(text, max(0, text.rfind(START, 0, cut + len(START))))
    return text[encoded.start() if encoded and cut < encoded.end() else cut :]


def is_marked(args: Iterable[str]) -> bool:
    """Tell whether a job's argument names include a `@codec.NAME` marker."""
    return any(name.startswith(MARK) for name in args)


def split_encoded(args: Mapping[str, object]) -> tuple[dict[str, object], dict[str, str]]:
    """Return the plain and the encoded arguments of a job, without the marks."""
    if not is_marked(args):
        return dict(args), {}
    encoded = {name: str(value) for name, value in args.items() if is_encoded(value)}
    plain_names = (name for name in args if name not in encoded and not name.startswith(MARK))
    return {name: args[name] for name in plain_names}, encoded


def marks_of(encoded: Iterable[str]) -> dict[str, object]:
    """Return a `@codec.NAME` marker argument for each codec that these values use."""
    names = {*text[len(START) :].partition(")")[0].split() for text in encoded}
    return {MARK + name: True for name in sorted(names)}


def describe_codecs(names: str) -> str:
    """Describe space-separated codec names, as in "compressed, encrypted (key 3)"."""
    words = (
        f"encrypted (key {name.removeprefix(ENCRYPTED)})"
        if name.startswith(ENCRYPTED)
        else _WORDS.get(name, f"encoded by {name}")
        for name in names.split()
    )
    return ", ".join(words) or "encoded"


def describe_encoded_values(text: str) -> str:
    """Replace each encoded value in a text with a description of its codecs."""
    return ENCODED.sub(lambda match: describe_codecs(match[1]), text) if START in text else text


def describe_encoded_args(args: Mapping[str, object]) -> dict[str, object]:
    """Return arguments for display, with encoded values described and markers removed."""
    return {
        name: describe_encoded_values(value) if isinstance(value, str) else value
        for name, value in args.items()
        if not name.startswith(MARK)
    }
