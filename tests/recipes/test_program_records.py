"""What running programs store about themselves keeps its format, and stays readable."""

import json
from pathlib import Path

import pytest

from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.recipes import Config, Consumer, Queue, Registry, SignalGate
from coord.recipes.parts import declarations, setting_rejections
from coord.recipes.parts.declarations import read_declarations
from coord.recipes.parts.setting_rejections import Rejection
from coord.recipes.parts.timer import WallTimer
from coord.recipes.queue_status import signal_gate_keys
from coord.recipes.services.records import Instance, Marks, marks_of
from coord.testing.local import LocalCluster, in_loop, settle

GOLDEN = json.loads((Path(__file__).parents[1] / "golden/recipe-programs-1.json").read_text())
PROGRAM = "web-1:77"
SINCE_UNIX_MS = 1_700_000_000_000


def stored(key: bytes, value: str) -> KeyValue:
    return KeyValue(key, value.encode(), 1, 1, 1)


@in_loop
async def test_a_program_stores_its_name_and_its_rejection(monkeypatch):
    for module in (declarations, setting_rejections):
        monkeypatch.setattr(module, "process_name", lambda: PROGRAM)
    client = LocalCluster().client()
    revision = (await client.put("c/rate", "many")).revision
    config = Config(client, "c/")
    config.setting("rate", int, 1)
    async with config:
        await settle()
        kvs = (await client.get(DECLARATIONS, prefix=True)).kvs
        assert [kv.value.decode() for kv in kvs if b"\0running/" in kv.key] == [GOLDEN["running"]]
        assert [each.programs for each in await read_declarations(client, b"c/")] == [(PROGRAM,)]
        (report,) = (await client.get(setting_rejections.PREFIX, prefix=True)).kvs
        assert report.value.decode() == GOLDEN["rejection"].replace("41", str(revision))


@pytest.mark.parametrize(
    ("value", "revision", "program"),
    [(GOLDEN["rejection"], 41, PROGRAM), ("", 0, "")],
    ids=["0.14", "0.13"],
)
def test_a_stored_rejection_stays_readable(value, revision, program):
    kv = stored(b"config-rejected/c/rate\x007", value)
    assert Rejection.decode(kv) == Rejection(b"c/rate", revision, program)


@in_loop
async def test_an_instance_stores_since_when_it_is_healthy(monkeypatch):
    monkeypatch.setattr(WallTimer, "now_unix_ms", lambda _: SINCE_UNIX_MS)
    client = LocalCluster().client()
    async with Registry(client).register("web", Instance("a:80")):
        await settle()
        (kv,) = (await client.get("services/web/a:80")).kvs
    assert json.loads(kv.value) == json.loads(GOLDEN["instance"]) | {"leases": [kv.lease]}
    expected = Marks((7,), drainable=True, healthy_since_unix_ms=SINCE_UNIX_MS)
    assert marks_of(stored(kv.key, GOLDEN["instance"])) == expected


@in_loop
async def test_a_consumer_stores_the_key_of_its_signal_gate():
    client = LocalCluster().client()
    async with client.session() as session:
        await Consumer(Queue(client, "q/"), session, "a", SignalGate(client, "gates/go")).try_take()
        (declared,) = await read_declarations(client, b"q/")
    assert declared.details.decode() == GOLDEN["consumer"]
    assert signal_gate_keys([declared.details]) == ["gates/go"]
