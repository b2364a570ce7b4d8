"""Functions are found by their state, and by the signal that they wait for."""

import base64
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import App, Encryption, Flow, Kit
from coord.workers.flows import search


@pytest.mark.parametrize("codecs", [[], [Encryption({1: base64.b64encode(bytes(32)).decode()})]])
def test_an_inbox_of_approvals(codecs: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "JOBS_AT_ONCE", 2)
    app = App(codecs=codecs)

    @app.job
    def claim(flow: Flow, number: int) -> None:
        flow.set_state("team", "legal" if number % 2 else "finance")
        flow.set_state("number", number)
        flow.wait("approval")
        flow.wait("receipt")

    def numbers(*name: str, **conditions: Any) -> list[int]:
        return [each.state["number"] for each in app.flows.find(*name, **conditions)]

    with Kit(app) as kit:
        handles = [claim.enqueue(number) for number in range(8)]
        for number, name in ((1, "approval"), (3, "approval"), (3, "receipt")):
            handles[number].signal(name)
        kit.run()
        legal = {"team": "legal"}
        assert numbers(state=legal) == [1, 5, 7]
        assert numbers("claim", waits_for="approval", state=legal) == [5, 7]
        assert numbers(waits_for="approval", limit=3) == [0, 2, 4]
        assert numbers(state=legal | {"number": 7}, queue="default") == [7]
        assert numbers("other") == numbers(state={"missing": None}) == []
        (found,) = app.flows.find(waits_for="receipt")
        assert (found.id, found.waits_for) == (handles[1].id, ("receipt",))
        wrong: Any
        for wrong in ({"limit": 0}, {"state": {"team": object()}}, {"waits_for": "a/b"}):
            with pytest.raises(Misuse):
                app.flows.find(**wrong)
