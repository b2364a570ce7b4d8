"""A Pydantic batch item takes the same names as its class."""

from datetime import date

import pytest

from coord.workers import App, BadArguments, Kit

pydantic = pytest.importorskip("pydantic")


def declare(kind="model", **config):
    class Fare(pydantic.BaseModel):
        model_config = pydantic.ConfigDict(**config)
        travel_day: date = pydantic.Field(alias="travelDay")

    @pydantic.dataclasses.dataclass(config=pydantic.ConfigDict(**config))
    class PlainFare:
        travel_day: date = pydantic.Field(alias="travelDay")

    app = App()

    @app.batch(Fare if kind == "model" else PlainFare, size=1, wait="1s")
    def month(fares: list) -> list[int]:
        return [fare.travel_day.month for fare in fares]

    return app, month


@pytest.mark.parametrize("kind", ["model", "dataclass"])
@pytest.mark.parametrize("option", ["populate_by_name", "validate_by_name"])
def test_a_field_name_and_its_alias_make_the_same_call(kind, option):
    app, month = declare(kind, **{option: True})
    day = date(2027, 3, 1)
    with Kit(app):
        assert month.enqueue(travel_day=day).result() == 3
    stored = month.signature.bind((), {"travelDay": day})
    assert month.signature.bind((), {"travel_day": day}) == stored
    assert month.signature.from_json({"travel_day": "2027-03-01"}) == stored
    assert month.signature.read({"travel_day": "2027-03-01"}) == {"travelDay": day}
    with pytest.raises(BadArguments, match="'travel_day' is given twice"):
        month.call(travel_day=day, travelDay=day)


def test_a_field_name_is_refused_if_the_class_refuses_it():
    _, month = declare()
    with pytest.raises(BadArguments, match="travelDay"):
        month.call(travel_day=date(2027, 3, 1))
