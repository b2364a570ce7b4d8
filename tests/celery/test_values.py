"""URLs, topics, keys, and the rules of periodic tasks. No cluster is needed."""

from datetime import timedelta

import pytest
from celery import Celery
from celery.schedules import crontab, schedule

from coord.celery.address import address_of
from coord.celery.beat_entries import rule_of
from coord.celery.exchanges import matches
from coord.celery.keys import quoted, rank_of, unquoted
from coord.errors import Misuse
from coord.workers import Cron, Every


class _Tides(schedule):  # type: ignore[misc]
    """A schedule class of an application."""


def test_a_url_names_members_space_and_user() -> None:
    address = address_of("coord://ann:p%40ss@a:1;coord://b:2,c:3/shop")
    assert address.endpoints == ("a:1", "b:2", "c:3")
    assert address.prefix == b"celery.shop/"
    assert address.access == {"user": "ann", "password": "p@ss"}
    assert "p@ss" not in repr(address)


def test_ports_can_be_omitted_and_spaces_added() -> None:
    assert address_of("coord://a, b:1 ; coord://[::1]/shop").endpoints == (
        "a:7412",
        "b:1",
        "[::1]:7412",
    )


def test_a_url_without_a_host_means_the_embedded_store() -> None:
    assert address_of("coord://").endpoints == ()
    assert address_of("coord://").prefix == b"celery/"


def test_a_tls_url_names_the_certificate_files() -> None:
    address = address_of("coords://a:1?cacert=/ca.pem&verify=false")
    assert address.endpoints == ("tls://a:1",)
    assert address.access == {"cacert": "/ca.pem", "verify": False}
    assert address_of("coord://a:1", {"ssl_ca_certs": "/ca.pem"}) == address_of(
        "coords://a:1?cacert=/ca.pem"
    )


@pytest.mark.parametrize("url", ["redis://a:1", "coord://a:1?db=3"])
def test_unknown_schemes_and_options_are_refused(url: str) -> None:
    with pytest.raises(Misuse):
        address_of(url)


@pytest.mark.parametrize(
    ("pattern", "key", "fits"),
    [
        ("task.*", "task.sent", True),
        ("task.*", "task", False),
        ("task.#", "task", True),
        ("task.#", "task.sent.now", True),
        ("#.now", "task.sent.now", True),
        ("#", "anything.at.all", True),
        ("task.*", "worker.online", False),
    ],
)
def test_topics_match_by_words(pattern: str, key: str, *, fits: bool) -> None:
    assert matches(pattern, key) is fits


@pytest.mark.parametrize("name", ["celery", "a/b", "ä b", "100%", "w@host.celery.pidbox"])
def test_a_quoted_name_is_one_part_of_a_key(name: str) -> None:
    assert b"/" not in quoted(name)
    assert unquoted(quoted(name)) == name


def test_messages_sort_by_priority() -> None:
    assert rank_of(9) < rank_of(5) < rank_of(0) == rank_of(None)
    assert rank_of(0, lowest_first=True) < rank_of(9, lowest_first=True)


def test_a_schedule_becomes_a_rule_with_the_same_scheduled_times() -> None:
    app = Celery(set_as_current=False)
    app.conf.timezone = "Europe/Berlin"
    assert rule_of(schedule(timedelta(seconds=90)), app) == Every(interval_ms=90_000)
    weekdays = crontab(minute="*/15", hour=[7, 19], day_of_week="monday-fri", app=app)
    assert rule_of(weekdays, app) == Cron("*/15 7,19 * * MON-FRI", "Europe/Berlin")


def test_a_schedule_that_cron_cannot_express_has_no_rule() -> None:
    app = Celery(set_as_current=False)
    assert rule_of(crontab(day_of_month="13", day_of_week="fri", app=app), app) is None
    assert rule_of(_Tides(60, app=app), app) is None
