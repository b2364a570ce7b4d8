"""`coord alerts --test` reaches real HTTP and SMTP servers, and never shows a token."""

import sys

import pytest
from click.testing import CliRunner

from coord.cli.main import main
from tests.workers.alerts.inboxes import http_inbox, smtp_inbox

pytestmark = pytest.mark.integration


def send_sample(*options, code):
    result = CliRunner().invoke(main, ["alerts", "--test", *options], env={"no_proxy": "*"})
    assert result.exit_code == code, (result.output, result.exception)
    assert "hunter2" not in result.output
    return result.output


def test_a_sample_reaches_each_receiver():
    with http_inbox() as web, smtp_inbox() as mail:
        send_sample("--to", web.url, "--to", mail.url, "--heartbeat", web.url, code=0)
    assert "this is a test" in web.messages[0]["text"]
    assert "this is a test" in mail.messages[0]
    assert web.pings == 1


@pytest.mark.parametrize("scheme", ["http", "json"])
def test_a_failure_names_its_cause(scheme):
    pytest.importorskip("apprise")
    with http_inbox() as web:
        web.status = 503
        assert "503" in send_sample("--to", web.url.replace("http", scheme), code=1)


def test_a_wrong_smtp_password_is_called_that():
    with smtp_inbox() as mail:
        url = mail.url.replace("://", "://ann:hunter2@")
        assert "check the user name and the password" in send_sample("--to", url, code=1)
    output = send_sample("--to", url, code=1)
    assert "Connection error" in output
    assert "Socket" not in output


@pytest.mark.parametrize(
    "url", ["hunter2", "nosuch://hunter2", "http://[hunter2", "http:///hunter2"]
)
def test_an_invalid_url_is_rejected(url):
    send_sample("--to", url, code=2)


def test_only_a_webhook_works_without_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "apprise", None)
    with http_inbox() as web:
        send_sample("--to", web.url, code=0)
        assert "extra `alerts`" in send_sample("--to", web.url.replace("http", "json"), code=2)
