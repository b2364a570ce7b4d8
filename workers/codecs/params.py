"""The parameters of runs, for programs that may or may not have the application's codecs."""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from coord.errors import Misuse
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable
from coord.workers.jobs.fields.encoded import ENCODED, is_encoded
from coord.workers.jobs.run_info import plain_params


def encode_run_params(
    codecs: Codecs | None, given: Mapping[str, object], before: Mapping[str, object]
) -> dict[str, object]:
    """Encode new run parameters that will replace or extend the stored parameters `before`.

    Raises:
        Misuse: the parameters are invalid, or `before` is encoded and there are no codecs.
    """
    if codecs is not None and codecs.seals:
        encoded = codecs.encode_params(plain_params(dict(given)))
        # A value with an old key is encrypted again, so that this key can be retired.
        current = {
            name: value
            for name, value in before.items()
            if _get_codec_names(value) == _get_codec_names(encoded.get(name))
        }
        return reuse_stored_forms(codecs, encoded, [current])
    if codecs is not None:
        return dict(given)
    if any(map(is_encoded, before.values())) and not all(map(is_encoded, given.values())):
        detail = "the parameters are encrypted; to change them, specify the application with -A"
        raise Misuse(detail)
    return dict(given)


def reuse_stored_forms(
    codecs: Codecs, encoded: Mapping[str, object], earlier: Iterable[Mapping[str, object]]
) -> dict[str, object]:
    """Give each encrypted value the form of the first equal one among `earlier` parameters.

    The steward has no keys, and compares the stored forms to tell which runs do the same work.
    """
    params = dict(encoded)
    wanted = decode_run_params(codecs, encoded)
    stored_forms = dict.fromkeys(
        (name, value)
        for stored in earlier
        for name, value in stored.items()
        if name in wanted and codecs.is_sealed(value)
    )
    for name, value in stored_forms:
        if name in wanted and _is_same(
            decode_run_params(codecs, {name: value})[name], wanted[name]
        ):
            params[name] = value
            del wanted[name]
    return params


def _is_same(first: object, second: object) -> bool:
    return repr(first) == repr(second)  # unlike ==, this tells 1 from 1.0 and True


def _get_codec_names(value: object) -> str:
    match = ENCODED.fullmatch(value) if isinstance(value, str) else None
    return match[1] if match else ""


def decode_run_params(codecs: Codecs | None, stored: Mapping[str, object]) -> dict[str, object]:
    """Decode stored run parameters, leaving undecodable values in their stored form."""
    params = dict(stored)
    for name, value in stored.items():
        # A value whose key is no longer available is shown as it is stored.
        with suppress(Undecodable):
            params |= codecs.decode_params({name: value}) if codecs else {}
    return params
