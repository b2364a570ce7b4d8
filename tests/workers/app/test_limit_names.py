"""A strict application reports a misspelt limit, with the line that names it."""

import pytest

from coord.workers import App, Kit, Limit


def shop(limit: str) -> App:
    app = App()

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
