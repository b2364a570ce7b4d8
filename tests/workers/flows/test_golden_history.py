"""What a finished function of 0.4.0 has stored stays readable: history, state, stream, signals."""

import json
from pathlib import Path

from coord.client import ops
from coord.workers import App, Flow, Kit, Unique

GOLDEN = Path(__file__).parents[2] / "golden/flow-history-1.json"
app = App()


@app.job(unique=Unique(key="{user}"))
def chat(flow: Flow, user: str) -> str:
    said: str = flow.first(say=flow.on_signal("say", str)).value
    flow.set_state("last", said)
    flow.options(key="reply").step(flow.emit, said)
    return said


def test_a_stored_history_is_read_forwarded_and_redone() -> None:
    stored = json.loads(GOLDEN.read_text())
    with Kit(app) as kit:
        for _ in range(50):  # new jobs must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(key, bytes.fromhex(value)) for key, value in stored.items()])
        first = chat.find(user="ann")
        assert first is not None
        assert (first.get_state("last"), first.wait().unconsumed_signals) == ("a", ("say",))
        assert app.flows.history(first.id)[0].result == {"say": "a"}
        assert app.signal_or_start(chat.call("ann"), "say", "a", idempotency_key="a").id == first.id
        kit.run()
        assert [app.handle(each.id).result() for each in kit.jobs()] == ["a", "b"]
        app.flows.redo(first.id, "reply")
        assert [(item.offset, item.value) for item in first.stream()] == [(0, "a"), (1, "a")]
