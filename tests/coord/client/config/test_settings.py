"""Which endpoints a client starts from."""

import pwd
from pathlib import Path

import pytest

from coord.client.config.settings import embedded_home, endpoints_from, endpoints_to_connect
from coord.errors import Misuse


def test_endpoints_come_as_a_list_or_separated_by_commas() -> None:
    expected = ("tcp://a:1", "ipc:///run/b")
    assert endpoints_from(["a:1", "ipc:///run/b"], {}) == expected
    assert endpoints_from(" a:1 , ipc:///run/b", {}) == expected


@pytest.mark.parametrize("given", ["a:1;b:2", "a:1 b:2", " a:1 ; b:2 ", "a:1\nb:2\n", "a:1,\tb:2"])
def test_semicolons_and_blanks_separate_addresses_too(given: str) -> None:
    assert endpoints_from(given, {}) == ("tcp://a:1", "tcp://b:2")


def test_a_local_path_may_hold_blanks_and_semicolons() -> None:
    expected = ("ipc:///my files/a;b", "tcp://c:3")
    assert endpoints_from("ipc:///my files/a;b, c:3", {}) == expected


def test_each_address_counts_once() -> None:
    assert endpoints_from("a:1,tcp://a:1,b:2", {}) == ("tcp://a:1", "tcp://b:2")


def test_environment_is_used_when_no_argument_is_given() -> None:
    environment = {"COORD_ENDPOINTS": "a:1,b:2"}
    assert endpoints_from(None, environment) == ("tcp://a:1", "tcp://b:2")
    assert endpoints_from("c:3", environment) == ("tcp://c:3",)
    assert endpoints_from(None, {}) == endpoints_from(None, {"COORD_ENDPOINTS": " "}) == ()


@pytest.mark.parametrize("given", ["", ",", "a:1,,b:2", []])
def test_an_empty_address_is_refused(given: str | list[str]) -> None:
    with pytest.raises(Misuse):
        endpoints_from(given, {})


@pytest.mark.parametrize("given", [None, "required"])
def test_required_endpoints_setting_rejects_a_missing_address(given: str | None) -> None:
    environment = {"COORD_ENDPOINTS": " Required "}
    with pytest.raises(Misuse, match="no address was given"):
        endpoints_from(given, environment)
    assert endpoints_from("a:1", environment) == ("tcp://a:1",)


def test_embedded_store_uses_the_configured_or_user_data_folder() -> None:
    assert embedded_home({"COORD_HOME": "/x", "XDG_DATA_HOME": "/y"}) == Path("/x")
    assert embedded_home({"XDG_DATA_HOME": "/y"}) == Path("/y/coord")
    assert embedded_home({"HOME": "/me"}) == Path("/me/.local/share/coord")


def test_working_directory_is_not_used_as_home(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = Path("/me/.local/share/coord")
    assert embedded_home({"HOME": "/me", "XDG_DATA_HOME": "data"}) == usual
    assert embedded_home({"HOME": "/me", "COORD_HOME": "~/store"}) == Path("/me/store")
    user = pwd.struct_passwd(("me", "x", 1, 1, "", "/me", "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwuid", lambda _: user)
    assert embedded_home({}) == embedded_home({"HOME": ""}) == embedded_home({"HOME": "."}) == usual
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)  # a container's user without an entry
    with pytest.raises(Misuse, match="COORD_HOME"):
        embedded_home({})


def test_a_comma_may_end_the_addresses():
    assert endpoints_from(None, {"COORD_ENDPOINTS": "a:1,b:2,\r"}) == ("tcp://a:1", "tcp://b:2")


@pytest.mark.parametrize(
    ("variables", "terminals", "is_created"),
    [
        ({}, (), False),
        ({}, (0,), True),
        ({}, (2,), True),
        ({"COORD_HOME": "/volume"}, (), True),
        ({"COORD_EMBEDDED_NO_CREATE": "0"}, (), True),
        ({"COORD_EMBEDDED_NO_CREATE": "1"}, (0, 1, 2), False),
        ({"COORD_EMBEDDED_NO_CREATE": "1", "COORD_HOME": "/volume"}, (), True),
    ],
)
def test_a_store_is_created_only_where_somebody_knows_of_it(
    variables, terminals, is_created, tmp_path, monkeypatch
):
    monkeypatch.setattr("os.isatty", terminals.__contains__)
    environment = variables | {"HOME": str(tmp_path)}
    home = embedded_home({"HOME": str(tmp_path)})
    home.mkdir(parents=True)  # as `coord embedded status` does
    if is_created:
        assert endpoints_to_connect(None, environment) == ()
    else:
        with pytest.raises(Misuse, match=r"no address was given.*COORD_ENDPOINTS.*COORD_HOME"):
            endpoints_to_connect(None, environment)
    assert endpoints_to_connect("a:1", environment) == ("tcp://a:1",)
    assert endpoints_to_connect(None, environment | {"COORD_ENDPOINTS": "a:1"}) == ("tcp://a:1",)
    (home / "data").mkdir()
    assert endpoints_to_connect(None, environment) == ()
