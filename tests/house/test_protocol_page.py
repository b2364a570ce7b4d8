"""The page on the client protocol lists every message with its number and fields."""

from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest

from coord.protocol.frames import ClientFrame, NodeFrame
from coord.protocol.model import Event, KeyValue
from coord.protocol.requests import Compare, ReadOp, Reply, WriteOp

_PAGE = (Path(__file__).resolve().parents[2] / "docs" / "reference" / "protocol.md").read_text()
_MESSAGES = {
    kind for union in (ClientFrame, NodeFrame, WriteOp, ReadOp, Reply) for kind in get_args(union)
}


def _row(kind: Any) -> str:
    fields = ", ".join(f"`{field.name}`" for field in msgspec.structs.fields(kind))
    number = kind.__struct_config__.tag
    numbered = f"| {number} " if number is not None else ""
    return f"{numbered}| {kind.__name__} | {fields} |".replace("|  |", "| |")


@pytest.mark.parametrize(
    "kind", sorted([*_MESSAGES, Compare, KeyValue, Event], key=lambda kind: kind.__name__)
)
def test_every_message_is_on_the_page_as_it_is(kind: Any) -> None:
    assert _row(kind) in _PAGE.splitlines()
