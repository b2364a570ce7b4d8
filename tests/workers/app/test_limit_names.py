"""A strict application reports a misspelt limit, with the line that names it."""

from contextlib import nullcontext

import pytest

from coord import Misuse
from coord.testing.local import in_loop
from coord.workers import App, Context, Kit, Limit


def shop(limit: str, **settings) -> App:
    app = App(**settings)

    @app.job(limits=[limit])
    def send(tenant: str = "") -> None: ...

    app.declare_limit("provider", Limit(concurrency=1))
    app.declare_limit("tenant.*", Limit(concurrency=1))
    app.declare_limit("bank", Limit(concurrency=1))
    return app


@pytest.mark.parametrize(
    ("limit", "meant"),
    [("provder", "provider"), ("tenat.{tenant}", "tenant"), ("bnak", "bank"), ("bamk", "bank")],
)
def test_a_misspelling_is_named_with_its_line(limit: str, meant: str) -> None:
    said = rf"send at test_limit_names.py:\d+ names the limit .* did you mean '{meant}"
    with pytest.warns(UserWarning, match=said), Kit(shop(limit)):
        pass
    with pytest.warns(UserWarning, match=f"did you mean '{meant}") as warned:
        shop("provider").job_type("send").options(limits=[limit])
    assert warned[0].filename == __file__


@pytest.mark.parametrize("limit", ["provider", "tenant.{tenant}", "tenant.ann", "lane.{tenant}"])
def test_a_declared_rule_or_a_template_of_its_own_is_no_mistake(limit: str) -> None:
    assert shop(limit)._undeclared_limits() == ()


def test_a_rule_that_may_be_set_elsewhere_is_left_to_the_worker() -> None:
    with Kit(app := shop("gpu")):  # a warning would be an error
        assert [name for name, _ in app._undeclared_limits()] == ["gpu"]


@pytest.mark.filterwarnings("ignore:job send")
@pytest.mark.parametrize(("limit", "rule"), [("provder", "provder"), ("tenat.{tenant}", "tenat.*")])
def test_the_kit_refuses_a_near_miss_until_it_has_a_rule(limit: str, rule: str) -> None:
    with Kit(app := shop(limit)):
        send = app.job_type("send")
        for enqueue in (app.enqueue, lambda call: app.enqueue_many([call])):
            with pytest.raises(Misuse, match="did you mean"):
                enqueue(send.call("ann"))
        assert not app.jobs.queues()
        app.limits.set(rule, Limit(concurrency=1))
        assert send.enqueue("ann").result() is None


@pytest.mark.parametrize("strict", [True, False])
@in_loop
async def test_outside_the_kit_only_a_strict_application_refuses(cluster, strict: bool) -> None:
    async with shop("provder", strict=strict, connect=lambda: nullcontext(cluster.client())) as app:
        call = app.job_type("send").call()
        with pytest.raises(Misuse, match="did you mean") if strict else nullcontext():
            await app.enqueue_async(call)
        with pytest.raises(Misuse, match="did you mean") if strict else nullcontext():
            app._new_jobs([call])  # as for an outbox


@pytest.mark.filterwarnings("ignore:job .* names the limit")
def test_a_stored_job_with_a_near_miss_runs_and_spawns() -> None:
    app = shop("provder", strict=True)

    @app.job(limits="provder")
    def announce(ctx: Context) -> None:
        ctx.spawn(app.job_type("send").call())

    with Kit(app) as kit:
        job_id = app.jobs.enqueue("default", announce.call().new_job(0).job)
        kit.run()
        assert app.progress(job_id)["done"] == 1


def test_a_limit_with_another_number_is_no_near_miss() -> None:
    app = shop("customer.{tenant}", strict=True)
    app.declare_limit("customer.12", Limit(concurrency=1))
    with Kit(app):
        assert app.job_type("send").options(limits=["customer.13"]).enqueue().result() is None
