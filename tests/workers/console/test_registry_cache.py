"""An enqueue over HTTP reads the workers once, and sees their changes through a watch."""

import msgspec
import pytest

from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters, encode_functions
from coord.workers.worker_registry import WorkerEntry
from tests.waiting import until

pytestmark = pytest.mark.integration


def test_the_registry_is_kept_until_a_worker_changes_its_functions(browser):
    client, places = browser.jobs.client, browser.jobs.places
    cache = browser.sessions.anonymous.registry

    def publish(queue, done=0):
        known = KnownFunctions(functions={"send": Parameters(options=f'{{"queue":"{queue}"}}')})
        entry = WorkerEntry("w", "", 1, "", ("mail", "sms"), 1, done=done, functions=known.hash)
        if not done:
            key = places.functions_of(known.hash, "w")
            browser.call(lambda: client.put(key, encode_functions(known)))
        browser.call(lambda: client.put(places.workers + b"w", msgspec.json.encode(entry)))

    def enqueue():
        return browser.post("/api/v1/jobs", name="send")["id"].partition(":")[0]

    browser.post("/api/v1/jobs", 409, name="send")
    publish("mail")
    assert enqueue() == "mail"
    until(lambda: browser.call(cache.read) is browser.call(cache.read))
    kept = browser.call(cache.read)
    publish("mail", done=1)
    assert enqueue() == "mail"
    assert browser.call(cache.read) is kept
    publish("sms")
    until(lambda: browser.call(cache.read) is not kept)
    assert enqueue() == "sms"
