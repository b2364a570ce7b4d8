"""Refused requests, and the security headers of responses."""

import pytest

from tests.workers.console.conftest import ADDRESS, Browser

pytestmark = pytest.mark.integration


def test_a_login_needs_json_and_the_token(browser: Browser) -> None:
    form = browser.http.post("/api/log-in", data={"user": "x"}, headers=browser.headers)
    assert form.status_code == 403
    assert "application/json" in form.json()["error"]
    bare = browser.http.post("/api/log-in", json={})
    assert bare.status_code == 403
    assert "token" in bare.json()["error"]


@pytest.mark.parametrize(
    "headers",
    [
        {"host": "rebound.example:7480"},
        {"origin": "http://elsewhere.example"},
        {"origin": "null"},
        {"sec-fetch-site": "cross-site"},
    ],
    ids=str,
)
def test_requests_from_other_pages_are_refused(browser: Browser, headers: dict[str, str]) -> None:
    reply = browser.http.get("/api/session", headers=headers)
    assert reply.status_code == 403
    assert "token" not in reply.json()


def test_requests_from_its_own_pages_are_accepted(browser: Browser) -> None:
    headers = {"origin": ADDRESS, "sec-fetch-site": "same-origin"}
    assert browser.http.get("/api/session", headers=headers).status_code == 200


def test_pages_run_only_the_scripts_of_the_console(browser: Browser) -> None:
    reply = browser.http.get("/jobs")
    assert reply.status_code == 200
    policy = reply.headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "unsafe" not in policy
    assert "<script>" not in reply.text


def test_only_given_host_names_and_ip_addresses_are_known() -> None:
    pytest.importorskip("starlette")
    from coord.workers.console.request_guard import is_known_host

    assert is_known_host("console.example:80", {"console.example"})
    assert is_known_host("[::1]:7480", ())
    assert is_known_host("LOCALHOST:7480", ())
    assert not is_known_host("127.0.0.1.example", ())
    assert not is_known_host("", ())
    assert not is_known_host("[", ())
