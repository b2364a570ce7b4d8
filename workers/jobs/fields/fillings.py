"""Tells apart calls whose values fill the template of a unique key to the same text.

Such a call has a *filling*, "TEMPLATE_HASH.VALUES_HASH TEMPLATE", made before codecs encode its
arguments. Its *digest*, the two hashes, is stored wherever the call takes the key. Two calls clash
if their digests name one template and other values; different templates share a key on purpose.

The template itself is only for holders without a filling, whose arguments are compared instead.
"""

import hashlib
import re
from collections.abc import Callable, Mapping

import msgspec

from coord.workers.jobs.fields.templates import ambiguous_values

_DIGEST = re.compile(r"[0-9a-f]{8}\.[0-9a-f]{16}")
_TEMPLATE_BYTES_MAX = 100  # with more, the spawns of a job might not fit into a request


def filling_of(
    template: str, args: Mapping[str, object], fingerprint: Callable[[bytes], bytes] | None
) -> str:
    """Return the filling of a call with a valid key; "" if no other values give that key."""
    if not (values := ambiguous_values(template, args)):
        return ""
    source = template.encode(errors="surrogatepass")
    plain = [source, msgspec.msgpack.encode([it.encode(errors="surrogatepass") for it in values])]
    hidden = list(map(fingerprint, plain)) if fingerprint else plain
    first, second = (hashlib.sha256(each).hexdigest() for each in hidden)
    # A template that was made for one call may contain what the codecs hide.
    is_shown = hidden == plain and template.isprintable() and len(source) <= _TEMPLATE_BYTES_MAX
    return f"{first[:8]}.{second[:16]}" + (f" {template}" if is_shown else "")


def digest_in(text: str) -> str:
    """Return the digest in a filling or an entry; "" if it has none. It is safe to use in a key."""
    return found[0] if text and (found := _DIGEST.search(text)) else ""


def template_in(filling: str) -> str:
    """Return the template of a filling; "" if it does not show it."""
    return filling.partition(" ")[2]


def template_hash(text: str) -> str:
    """Return the part of the digest in a text that stands for the template."""
    return digest_in(text).partition(".")[0]


def clashes(ours: str, theirs: str) -> bool:
    """Tell whether the digests in two texts are those of one template with different values."""
    return digest_in(ours) != digest_in(theirs) and template_hash(ours) == template_hash(theirs)
