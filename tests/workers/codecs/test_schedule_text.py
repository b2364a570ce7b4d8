"""What commands print about a schedule with encrypted arguments."""

import base64

from coord.workers import App, Encryption, Kit
from coord.workers.formatting.schedule_text import changes, lines
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions


def test_details_and_history_name_the_key_in_place_of_ciphertext() -> None:
    app = App(codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()}, sealed=True)])

    @app.job
    def send(to: str) -> None: ...

    with Kit(app):
        app.schedule("s", "@daily", send.call("ann"))
        old = app.schedules.find("s")
        app.schedule("s", "@daily", send.call("bob"))
        (change,) = changes(old.schedule, app.schedules.find("s").schedule)
    assert 'job       send {"to": "encrypted (key 1)"}' in lines(old, (), None)
    assert "'encrypted (key 1)'" in change


def test_only_plain_arguments_are_warned_of_without_the_application() -> None:
    app = App(codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()}, required=False)])
    app.job(name="send")(lambda to: None)
    runnable = app._find("send")
    assert runnable is not None
    catalog = Catalog(published=[KnownFunctions(functions={"send": runnable.parameters})])
    catalog.call("send", {}, {}, unseen=["to"])
    assert not catalog.warnings
    catalog.call("send", {"to": "ann"}, {})
    assert "not encrypted" in catalog.warnings.pop()
