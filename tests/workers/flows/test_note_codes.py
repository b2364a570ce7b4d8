"""The meaning of a record's note does not depend on its wording."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.workers.flows import note_codes
from coord.workers.flows.records import Kind, Record, Status, decode_record, encode_record
from coord.workers.flows.replay.divergence import resolution_name

GOLDEN = json.loads((Path(__file__).parents[2] / "golden/note-codes-4.json").read_text())


def test_stored_notes_and_decisions_keep_their_meaning():
    assert decode_record(bytes.fromhex(GOLDEN["record"])).code == note_codes.UNSTORED_RESULT
    for code, note in GOLDEN["notes of 0.7.0"].items():
        old = Record(Kind.STEP, Status.DONE, note=note)
        assert old.code == code
        assert old.with_note(note).code == note_codes.OTHER
    for topic, name in GOLDEN["decisions"].items():
        assert resolution_name("step", "a.py:1", getattr(note_codes.Topic, topic)) == name


@pytest.mark.parametrize("change", [{"note": "reworded"}, {"note_code": ""}], ids=["new", "0.7.0"])
def test_a_result_that_was_not_stored_is_never_replayed_as_none(releases, change):
    body = "return flow.step(connect)"
    connect = "def connect(): return object()"
    releases.deploy(body, connect)
    record = replace(releases.records["0/connect#1"], **change)
    key = f"coord/flow/{releases.handle.id}/record/0/connect#1"
    releases.kit.client.put(key, encode_record(record))
    releases.deploy(body, connect)
    assert "cannot be stored" in releases.suspension
    releases.app.flows.answer(releases.handle.id, "connect", 7)
    assert releases.handle.result() == 7
