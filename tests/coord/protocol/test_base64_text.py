"""Base64 text is accepted in both alphabets."""

import pytest

from coord.protocol.base64_text import decode_base64


@pytest.mark.parametrize("text", ["+/8=", "-_8="])
def test_both_alphabets_give_the_same_bytes(text):
    assert decode_base64(text, validate=True) == b"\xfb\xff"


def test_other_characters_are_rejected_only_on_request():
    assert decode_base64("-_\n8=") == b"\xfb\xff"
    with pytest.raises(ValueError, match="base64"):
        decode_base64("-_\n8=", validate=True)
