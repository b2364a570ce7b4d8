"""Passwords reach the cluster, and nothing that Celery shows. Nothing here connects."""

import copy
import traceback
from types import SimpleNamespace
from typing import Any

import pytest
from celery import Celery
from celery.worker.consumer.connection import Connection as ConnectionStep
from kombu import Connection

from coord.celery.address import address_of, connection_address
from coord.celery.scheduler import Scheduler
from coord.errors import Misuse


@pytest.mark.parametrize(
    "url",
    [
        "coord://shop:sesame@one:7412",
        "coords://shop:sesame@one:7412,two:7412/space?verify=false",
        "coord://shop:sesame@one;coord://shop:sesame@two",
        "coord://shop:sesame@one:7412;shop:sesame@two:7412",
        ["coord://shop:sesame@one:7412", "coord://shop:sesame@two:7412"],
    ],
)
def test_stats_settings_and_reports_show_hosts_but_no_password(url: Any) -> None:
    backend = url if isinstance(url, str) else ";".join(url)
    app = Celery(broker=url, backend=backend, set_as_current=False)
    app.conf.broker_read_url = url
    worker = SimpleNamespace()
    step = ConnectionStep(worker)
    worker.connection = app.connection_for_read()
    logged = (repr(worker.connection), app.backend.as_uri())
    for shown in map(str, (*logged, step.info(worker), app.conf.table(), app.bugreport())):
        assert "one:7412" in shown
        assert "sesame" not in shown
    assert connection_address(worker.connection.clone()).access["password"] == "sesame"


@pytest.mark.parametrize("character", [*",;/?#[", "://"])
def test_a_password_that_breaks_the_url_is_not_in_the_error(character: str) -> None:
    url = f"coord://shop:sesame{character}sesame@one:7412"
    with pytest.raises(Misuse, match="percent-encoded") as refused:
        address_of(url)
    assert "sesame" not in "".join(traceback.format_exception(refused.value))


def test_login_and_tls_of_celerys_settings_count_also_for_beat() -> None:
    app = Celery(broker="coord://one", set_as_current=False)
    app.conf.update(broker_user="shop", broker_password="sesame", broker_use_ssl={"ca_certs": "ca"})
    address = Scheduler(app, lazy=True).address
    assert address.endpoints == ("tls://one:7412",)
    assert address.access == {"user": "shop", "password": "sesame", "cacert": "ca"}


def test_urls_with_options_stay_whole_when_kombu_connects_again() -> None:
    url = "coords://one?cacert=ca;coords://two?cacert=ca"
    connection = Celery(broker=url, set_as_current=False).connection()
    assert connection.as_uri() == "coords://one:7412,two:7412"
    connection.maybe_switch_next()
    assert connection_address(connection) == address_of(url)


@pytest.mark.parametrize(
    ("url", "hosts"),
    [
        (
            "coord://shop:sesame@127.0.0.1:1;coord://shop:sesame@127.0.0.2:1",
            "127.0.0.1:1,127.0.0.2:1",
        ),
        ("coords://shop:sesame@localhost/space", "localhost:7412"),
    ],
)
def test_the_info_of_a_connection_has_hosts_and_no_password(url: str, hosts: str) -> None:
    info = Connection(url).info()
    assert (info["hostname"], info["userid"]) == (hosts, "shop")
    assert "sesame" not in repr(info)
    assert connection_address(copy.deepcopy(Connection(url))) == address_of(url)
