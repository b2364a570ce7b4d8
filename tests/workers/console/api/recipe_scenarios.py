"""Scenarios for settings, services and item queues."""

from contextlib import ExitStack

from coord.recipes import Config, Queue, Registry, Signal
from coord.recipes.registry import Instance
from tests.workers.console.api.operations_scenarios import next_to_space
from tests.workers.console.api.scenario import Case, scenario


def stored(browser, key):
    return [kv.value for kv in browser.call(lambda: browser.jobs.client.get(key)).kvs]


@scenario("undo_setting_edit")
def undo_the_edit_of_a_setting(browser):
    config = Config(browser.jobs.client, next_to_space(browser, "config/"))
    key = next_to_space(browser, "config/discount")
    for value in ("15%", "20%"):
        browser.call(lambda value=value: config.set("discount", value))
    yield Case(
        path="/settings/undo",
        body={"key": key, "number": 2},
        shows=("20%", "15%"),
        is_done=lambda: b"15%" in browser.call(lambda: browser.jobs.client.get(key)).kvs[0].value,
        meanwhile=lambda: browser.call(lambda: config.set("discount", "25%")),
    )


@scenario("set_setting")
def change_a_setting(browser):
    config = Config(browser.jobs.client, next_to_space(browser, "config/"))
    key = next_to_space(browser, "config/discount")
    browser.call(lambda: config.set("discount", "15%"))
    yield Case(
        path="/settings/set",
        body={"key": key, "value": "20%"},
        shows=("15%", "20%"),
        is_done=lambda: stored(browser, key) == [b"20%"],
        meanwhile=lambda: browser.call(lambda: config.set("discount", "15%")),
        harmless=lambda: browser.call(lambda: config.set("other", 1)),
    )


def register(browser, stack, *addresses):
    """Register instances of "web", and return the registry and the body that names the first."""
    prefix = next_to_space(browser, "services/")
    registry = Registry(browser.jobs.client, prefix)
    for address in addresses:
        registration = registry.register("web", Instance(address))
        stack.enter_context(browser.http.portal.wrap_async_context_manager(registration))
    return registry, {"prefix": prefix, "service": "web", "address": addresses[0]}


def drain_of_first(browser, registry):
    return browser.call(registry.statuses)[0].drain


@scenario("drain_instance")
def drain_an_instance_that_becomes_the_last(browser):
    with ExitStack() as stack:
        registry, body = register(browser, stack, "a:80", "b:80")
        yield Case(
            path="/services/drain",
            body=body,
            shows=("in service", "drained for"),
            is_done=lambda: drain_of_first(browser, registry),
            meanwhile=lambda: browser.call(lambda: registry.drain("web", "b:80")),
        )


@scenario("drain_instance")
def drain_the_last_instance(browser):
    with ExitStack() as stack:
        registry, body = register(browser, stack, "a:80")
        yield Case(
            path="/services/drain",
            body=body | {"duration": "permanent"},
            shows=("the last usable instance", "until the drain is ended"),
            is_done=lambda: drain_of_first(browser, registry),
            meanwhile=lambda: browser.call(lambda: registry.drain("web", "a:80", force=True)),
        )


@scenario("undrain_instance")
def end_a_drain(browser):
    with ExitStack() as stack:
        registry, body = register(browser, stack, "a:80", "b:80")
        browser.call(lambda: registry.drain("web", "a:80", reason="new kernel"))
        yield Case(
            path="/services/undrain",
            body=body,
            shows=("new kernel", "in service"),
            is_done=lambda: not drain_of_first(browser, registry),
            meanwhile=lambda: browser.call(lambda: registry.drain("web", "a:80", reason="disk")),
        )


@scenario("signal_item_gate")
def signal_the_gate_of_an_item_queue(browser):
    prefix = next_to_space(browser, "mail/")
    gate = Queue(browser.jobs.client, prefix).gate
    browser.call(lambda: gate.set(Signal(f"{prefix}go")))
    yield Case(
        path="/items/signal",
        body={"prefix": prefix, "key": f"{prefix}go", "message": "checked"},
        shows=("not sent", "consumers take the items"),
        is_done=lambda: stored(browser, f"{prefix}go") == [b"checked"],
        meanwhile=lambda: browser.call(lambda: gate.set(Signal(f"{prefix}go"))),
    )


def change_a_dead_item(browser, action, shows, ready):
    prefix = next_to_space(browser, "mail/")

    def bury():
        browser.call(lambda: browser.jobs.client.put(f"{prefix}dead/1", "to: ann"))

    bury()
    return Case(
        path=f"/items/{action}",
        body={"prefix": prefix, "id": "1"},
        shows=("to: ann", shows),
        is_done=lambda: (
            not stored(browser, f"{prefix}dead/1") and stored(browser, f"{prefix}ready/1") == ready
        ),
        meanwhile=bury,
    )


@scenario("retry_item")
def retry_a_dead_item(browser):
    yield change_a_dead_item(browser, "retry", "its old place", [b"to: ann"])


@scenario("discard_item")
def discard_a_dead_item(browser):
    yield change_a_dead_item(browser, "discard", "cannot be undone", [])
