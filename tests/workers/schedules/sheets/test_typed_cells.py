"""Days, dates and times as people type them. An ambiguous cell gets a message."""

import pytest

from coord.errors import Misuse
from coord.workers import App, Kit
from coord.workers.schedules.sheets.cells import (
    date_order,
    read_date,
    read_date_time,
    read_days,
    read_time,
)
from coord.workers.schedules.sheets.rows import read_dates


@pytest.mark.parametrize(
    ("typed", "days"),
    [
        ("Mondays", "Mon"),
        ("Tues", "Tue"),
        ("Tues & Thurs", "Tue Thu"),
        ("Mon., Weds. and Fri.", "Mon Wed Fri"),
        ("Mon.-Fri.", "Mon-Fri"),
        ("Monday through Thursday", "Mon-Thu"),
        ("every Sunday", "Sun"),
        ("on weekdays", "Mon-Fri"),
        ("montags und freitags", "Mon Fri"),
    ],
)
def test_days_are_read_as_people_type_them(typed, days):
    assert read_days(typed) == days


@pytest.mark.parametrize("typed", ["T", "every other Monday", "first Monday", "Mon or Tue", "and"])
def test_unclear_days_are_rejected(typed):
    with pytest.raises(Misuse, match="not a list of days"):
        read_days(typed)


@pytest.mark.parametrize(
    ("typed", "clock"),
    [
        ("9.30", "09:30"),
        ("18.05", "18:05"),
        ("00.30", "00:30"),
        ("9.30 p.m.", "21:30"),
        ("12.15am", "00:15"),
        ("9.30 Uhr", "09:30"),
    ],
)
def test_a_time_may_have_a_full_stop(typed, clock):
    assert read_time(typed) == clock


@pytest.mark.parametrize("typed", ["9.3", "9,30", "9.5", "0.25", "0.375"])
def test_a_time_that_may_be_a_decimal_number_is_rejected(typed):
    with pytest.raises(Misuse, match="may be a decimal number"):
        read_time(typed)


@pytest.mark.parametrize(
    "typed",
    [
        "Friday, 5 March 2027",
        "Friday, March 5, 2027",
        "Fri 5th March 2027",
        "Friday the 5th of March 2027",
        "March 5th, 2027",
        "Freitag, 5. März 2027",
        "Fr., 05.03.2027",
        "Fri 2027-03-05",
    ],
)
def test_dates_alone_in_a_list_and_with_a_time(typed):
    assert read_date(typed, "") == "2027-03-05"
    assert read_dates(f"{typed}, {typed}; 2027-04-01", "") == [*["2027-03-05"] * 2, "2027-04-01"]
    for clock in (" 9.30", ", 9:30 am", " at 09.30"):
        assert read_date_time(typed + clock, "") == "2027-03-05T09:30"


def test_a_dotted_time_after_an_iso_date_is_not_a_fraction_of_a_second():
    assert read_date_time("2027-03-05 09.30", "") == "2027-03-05T09:30"
    assert read_date_time("2027-03-05T09:30:00.5+01:00", "") == "2027-03-05T09:30:00.5+01:00"


def test_a_weekday_must_fit_its_date_and_does_not_decide_the_date_order():
    with pytest.raises(Misuse, match="2027-03-05 is a Fri"):
        read_date("Thursday, 5 March 2027", "")
    with pytest.raises(Misuse, match="ambiguous"):
        read_date("Fri 5/3/2027", "")
    assert date_order(["Wed 24/3/2027"]) == "dmy"


def test_an_unknown_function_is_blamed_instead_of_another_column():
    app = App()

    @app.job(name="push")
    def push(text: str) -> None: ...

    sheet = "name,job,days,time,Text,Audience\na,push,Mondays,9.30,Hi,all\nb,psuh,Tues,9:00,Hi,all"
    with Kit(app):
        with pytest.raises(Misuse, match=r"column job: .* function 'psuh'"):
            app.schedules.plan_import(sheet.encode())
        app.schedules.apply_plan(app.schedules.plan_import(sheet.replace("psuh", "push").encode()))
        assert app.schedules.get("a").schedule.rule.line == "30 9 * * MON"
