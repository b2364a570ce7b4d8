"""One value names the addresses, the log-in and the authority, and its secret is never shown."""

import json
import ssl
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

import click
import pytest
from click.testing import CliRunner

import coord
from coord.certificates.issuer import make_authority
from coord.cli.access import access
from coord.cli.connection import cluster_options
from coord.client.config.connection import Connection, unpack_connection
from coord.client.config.credentials import Access, credentials_from
from coord.client.config.settings import endpoints_from
from coord.client.config.url import file_text, read_connection, url_text
from coord.errors import Misuse
from coord.transport.settings import TlsFiles
from coord.transport.tls_context import TlsContext
from coord.workers import App

HOSTS = ("tls://10.0.0.1:7412", "tls://[::1]:7422")
SECRET = "hunter2,;/?#[]@%ü hunter3"
URL = url_text(HOSTS, "ann", SECRET)


@pytest.fixture(scope="module")
def authorities():
    return "".join(make_authority(datetime.now(UTC), 9).certificate.decode() for _ in range(2))


@pytest.fixture
def file(tmp_path, authorities):
    path = tmp_path / "ann.conn"
    path.write_text(file_text(HOSTS, "ann", SECRET, authorities))
    return path


def log_in(value, variables=(), **given):
    found = credentials_from(
        unpack_connection(value, cast(Access, given), dict(variables))[1], dict(variables)
    )
    return found.user, found.password


@pytest.mark.parametrize("is_file", [False, True])
def test_url_holds_addresses_credentials_and_ca_certificates(is_file, file, authorities):
    value = str(file) if is_file else url_text(HOSTS, "ann", SECRET, authorities)
    for given, variables in ((value, {}), ([value], {}), (None, {"COORD_ENDPOINTS": value})):
        assert endpoints_from(given, variables) == HOSTS
        assert log_in(given, variables) == ("ann", SECRET)
    context = TlsContext(TlsFiles(ca_file=Connection.of(value, {}, {}).cacert)).current()
    trusted = [ssl.DER_cert_to_PEM_cert(each) for each in context.get_ca_certs(binary_form=True)]
    assert [each in authorities for each in trusted] == [True, True]


def test_arguments_come_before_the_value_and_that_before_other_variables():
    others = {"COORD_USER": "bob", "COORD_PASSWORD": "bobs", "COORD_TOKEN": "bad"}
    assert log_in(URL, others) == log_in(URL, user="ann") == ("ann", SECRET)
    assert log_in(URL, password="new") == ("ann", "new")
    assert log_in(URL, user="bob") == ("bob", "")
    assert log_in(URL, user="") == ("", "")
    assert log_in("coord://ann@host", {"COORD_PASSWORD": "anns"}) == ("ann", "anns")


def test_the_log_in_of_the_variable_does_not_go_to_other_addresses():
    assert log_in("tls://other:7412", {"COORD_ENDPOINTS": URL}) == ("", "")


def test_a_new_password_in_the_file_is_noticed(file, authorities):
    before = credentials_from(unpack_connection(file, {}, {})[1], {})
    file.write_text(file_text(HOSTS, "ann", "new", authorities))
    assert before.refreshed().password == "new"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_as_editors_save_it(tmp_path, encoding):
    path = tmp_path / "saved"
    path.write_bytes(f" {URL}?cert=own.crt \r\n".encode(encoding))
    assert log_in(str(path)) == ("ann", SECRET)
    assert read_connection(str(path)).access["cert"] == str(tmp_path / "own.crt")


def test_a_plus_in_a_path_stays_one():
    assert read_connection(f"{URL}?cert=/c++/my%20own.crt").access["cert"] == "/c++/my own.crt"


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        *(
            (f"coords://ann:{start}{cut}hunter2@host", "percent-encode")
            for cut in ",;/?#"
            for start in ("hunter2", "12")
        ),
        ("coords://ann:12?hunter2=x@host", "percent-encode"),
        ("cords://ann:hunter2@host", "begins with coords://"),
        ("tcp://ann:hunter2@host,,other", "begins with coords://"),
        ("coords://ann:hunter2@", "needs a host"),
        ("coords://ann:hunter2@host/shop", "space="),
        ("coords://ann:hunter2@host?ca=MIIBzTCCAXSg", "truncated"),
        ("coords://ann:hunter2@host?sslmode=require", "unknown option 'sslmode'"),
        ("coord://ann:hunter2@host?cacert=ca.crt", "must begin with coords://"),
        ("/no/such.conn", "No such file"),
    ],
)
def test_a_mistake_is_named_without_the_password(value, cause):
    with pytest.raises(Misuse, match=cause) as raised:
        coord.connect(value)
    assert "hunter2" not in str(raised.value)


def test_a_file_of_another_kind_is_not_quoted(tmp_path):
    (path := tmp_path / "password").write_text("hunter2\n")
    with pytest.raises(Misuse, match="is not a connection file") as raised:
        coord.connect(str(path))
    assert "hunter2" not in str(raised.value)


def test_an_application_hands_its_whole_connection_to_workers(file):
    late = App()
    late.configure(URL)
    late.configure(space="other/")
    for app in (App(URL), late, App(str(file))):
        found = app._connection
        assert (app.endpoints, found.endpoints) == (HOSTS, ",".join(HOSTS))
        assert log_in(found.endpoints, **found.access) == ("ann", SECRET)
        assert "hunter" not in f"{app!r} {found!r} {read_connection(URL)!r}"


@click.command()
@cluster_options
def command(endpoints, timeout_ms):
    click.echo(f"{endpoints} {log_in(endpoints, **access())}")


def test_a_command_gets_plain_addresses_and_the_log_in_apart(file):
    def output(*words, **variables):
        return CliRunner().invoke(command, words, env=variables).output.strip()

    plain = ",".join(HOSTS)
    assert output(COORD_ENDPOINTS=URL) == f"{plain} {('ann', SECRET)}"
    assert output("--endpoints", str(file)) == f"{plain} {('ann', SECRET)}"
    assert output("--user", "bob", COORD_ENDPOINTS=URL) == f"{plain} {('bob', '')}"


def test_a_password_in_the_command_line_is_refused(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["coord", f"--endpoints={URL}"])
    done = CliRunner().invoke(command, sys.argv[1:])
    assert done.exit_code == 2
    assert "can read command lines" in done.output
    assert "hunter" not in done.output


def test_a_released_url_and_file_are_read_and_written_as_they_were(tmp_path):
    golden = json.loads((Path(__file__).parents[3] / "golden/connection-1.json").read_text())
    parts = (HOSTS, "ann", SECRET, golden["authority"])
    assert (url_text(*parts), file_text(*parts)) == (golden["url"], golden["file"])
    (file := tmp_path / "ann.conn").write_text(golden["file"])
    for value in (golden["url"], str(file)):
        assert read_connection(value).addresses == HOSTS
        assert log_in(value) == ("ann", SECRET)
    assert read_connection(golden["url"]).access["cacert"] == golden["authority"]
    assert read_connection(str(file)).access["cacert"] == str(file)
