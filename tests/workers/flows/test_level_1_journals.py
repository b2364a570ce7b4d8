"""Journals that were written at format level 1 lack a field, and keep their meaning."""

import pytest

from coord.workers.flows.records import Kind, Record, Status


@pytest.mark.parametrize(
    ("note", "is_one"), [("a mistake in the code: KeyError", True), ("", False)]
)
def test_a_mistake_is_known_by_its_note(note: str, is_one: bool) -> None:
    assert Record(Kind.STEP, Status.FAILED, note=note).has_mistake is is_one
