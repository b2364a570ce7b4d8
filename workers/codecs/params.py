"""The parameters of runs, for programs that may or may not have the application's codecs."""

from collections.abc import Mapping
from contextlib import suppress

from coord.errors import ErrorCode, Misuse
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable
from coord.workers.jobs.fields.encoded import is_encoded
from coord.workers.jobs.run_info import plain_params


def stored_params(
    codecs: Codecs | None, given: Mapping[str, object], before: Mapping[str, object]
) -> dict[str, object]:
    """Return parameters as they are stored, in place of or beside the stored ones `before`.

    Raises:
        Misuse: they are invalid, or those before are encoded and there are no codecs.
    """
    if codecs is not None:
        return codecs.encode_params(plain_params(dict(given))) if codecs.seals else dict(given)
    if any(map(is_encoded, before.values())) and not all(map(is_encoded, given.values())):
        detail = "the parameters are encrypted; to change them, specify the application with -A"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return dict(given)


def readable_params(codecs: Codecs | None, stored: Mapping[str, object]) -> dict[str, object]:
    """Return stored parameters, as far as they can be decoded here."""
    found = dict(stored)
    for name, value in stored.items():
        with suppress(Undecodable):  # its key is gone, so it is shown as it is stored
            found |= codecs.decode_params({name: value}) if codecs else {}
    return found
