"""No error or log prints a secret, even if the secret is malformed or in the wrong setting."""

import logging
import shlex
import socket
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from coord.backup.archive import place_of
from coord.cli.main import main
from coord.client.config.credentials import credentials_from, read_password
from coord.client.config.settings import endpoints_from
from coord.errors import Misuse
from coord.recipes.blobs import BlobStore
from coord.recipes.errors import StorageUnavailable
from coord.transport.base import TransportError
from coord.transport.settings import TlsFiles
from coord.transport.tls_context import TlsContext
from coord.workers.codecs.encryption import Encryption
from coord.workers.events.webhook import Webhook

SECRET = "zq7xw9"
PEM = f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----\n"
CONTENTS = {
    "password": SECRET,
    "pem": PEM,
    "pem in one line": PEM.replace("\n", "\\n"),
    "base64": f"/{SECRET}/{SECRET * 100}=",
}
GET = "get key --timeout 0.05"
SERVE = (
    "serve --name n1 --data-dir data --listen-peer tcp://{address} --listen-client ipc://client "
    "--initial-cluster n1=tcp://{address}"
)
GATEWAY = "gateway --listen-etcd {address}"
RELAY = "outbox create -A secrets_shop"
FILE_SETTINGS = [
    "COORD_CERT=empty COORD_KEY={secret} " + GET,
    "COORD_CERT={secret} " + GET,
    "COORD_CACERT=' {secret}' " + GET,
    "COORD_USER=ann COORD_PASSWORD_FILE={secret} " + GET,
    "COORD_BACKUP_KEY_FILE={secret} backup verify .",
    "backup verify . --encryption-key-file={secret}",
    GET + " --cert empty --key={secret}",
    GET + " --user ann --password-file={secret}",
    "user add ann --new-password-file={secret}",
    SERVE + " --cert-file empty --key-file={secret}",
    SERVE + " --peer-cert-file empty --peer-key-file={secret}",
    "console --cert-file empty --key-file={secret}",
    GATEWAY + " --cert-file empty --key-file={secret}",
]
# Each command, with a part of the error that shows that the setting was used.
OTHER_SETTINGS = {
    "COORD_TOKEN={secret} " + GET: "not a coord token",
    "COORD_USER=ann COORD_PASSWORD={secret} " + GET: "127.0.0.1",
    "COORD_USER=ann COORD_PASSWORD={secret}\udce9 " + GET: "UTF-8",
    GET + " --user ann:{secret}": "only the name",
    GET + " --password={secret}": "no --password",
    GET + " --user ann --password-file latin1": "UTF-8",
    GET + " --endpoints ./latin1": "UTF-8",
    "user add ann --new-password-file -": "UTF-8",
    "backup verify . --encryption-key-file latin1": "UTF-8",
    "backup verify . --encryption-key-file plain": "32 bytes",
    "COORD_ENDPOINTS=coords://ann:{secret}@{address} " + GET: "127.0.0.1",
    "COORD_ENDPOINTS=coords://ann:{secret}/{secret}@{address} " + GET: "percent-encode",
    "COORD_ENDPOINTS=coords://ann:1?{secret}@{address} " + GET: "percent-encode",
    "COORD_ENDPOINTS=coords://{address}?cert=empty&key={secret} " + GET: "hidden",
    "COORD_ENDPOINTS=tls://ann:{secret}@{address} " + GET: "must not contain",
    "COORD_ALERTS_TO={secret} alerts --test": "must be a URL",
    "COORD_ALERTS_TO=http://{address}/{secret} alerts --test": "127.0.0.1",
    "COORD_ALERTS_TO=http://ann:{secret}@{address} alerts --test": "without a user",
    "COORD_ALERTS_TO=http://127.0.0.1:{secret}/x@{address} alerts --test": "without a user",
    "COORD_ALERTS_TO=json://ann:{secret}@{address}/{secret} alerts --test": "json://",
    "server set-up --root . --host 127.0.0.1 --backup memory://ann:{secret}%2F@b/c": "URL",
    "COORD_ALERTS_TO=unknown://{secret} alerts --test": "unknown://",
    "alerts --test --to http://{address} --heartbeat http://{address}/{secret}": "127.0.0.1",
    "COORD_OUTBOX_DATABASE=postgresql://ann:{secret}@{address}/shop " + RELAY: "",
    "COORD_OUTBOX_DATABASE=postgresql://ann:{secret}%zz@{address}/shop " + RELAY: "",
    "COORD_OUTBOX_DATABASE=mysql://ann:{secret}@{address}/shop " + RELAY: "",
    "COORD_OUTBOX_DATABASE=mysql://ann:{secret}/x@{address}/shop " + RELAY: "invalid database URL",
    "COORD_OUTBOX_DATABASE='user=ann password={secret}:x' " + RELAY: "URL",
    "backup status ftp://ann:{secret}@{address}/backup": "refused",
    "backup status unknown://ann:{secret}/{secret}@{address}/backup": "unknown",
    "backup status unknown://{address}/backup?sig={secret}": "unknown",
    "member join {secret}": "invitation",
    "serve --config token.toml": "UTF-8",
    SERVE + " --cluster-token {secret} --cert-file empty": "key-file",
}
Fail = Callable[[str, str], str]


@pytest.fixture
def fail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> Iterator[Fail]:
    """Return a function that runs a failing command line, and returns its output and log."""
    latin1 = f"{SECRET}é\n".encode("latin-1")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    caplog.set_level("DEBUG", "coord")
    # As in a new process. pytest would otherwise capture the log that an earlier test has cut off.
    monkeypatch.setattr(logging.getLogger("apprise"), "propagate", True)
    Path("empty").touch()
    Path("plain").write_text(SECRET)
    Path("latin1").write_bytes(latin1)
    Path("token.toml").write_bytes(b'cluster-token = "' + latin1)
    Path("secrets_shop.py").write_text("from coord.workers import App\napp = App()\n")

    def run(line: str, secret: str) -> str:
        words = [word.format(secret=secret, address=address) for word in shlex.split(line)]
        environment = {"COORD_ENDPOINTS": f"tls://{address}"}
        while words[0].startswith("COORD_"):
            name, _, value = words.pop(0).partition("=")
            environment[name] = value
        result = CliRunner().invoke(main, words, latin1, environment, catch_exceptions=False)
        assert result.exit_code != 0
        return result.output + caplog.text

    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"
        yield run


@pytest.mark.integration
@pytest.mark.parametrize("line", FILE_SETTINGS)
def test_a_secret_in_place_of_its_file_is_not_printed(fail: Fail, line: str) -> None:
    for content in CONTENTS.values():
        output = fail(line, content)
        assert SECRET not in output
        assert "expected the path of a file" in output


@pytest.mark.integration
@pytest.mark.parametrize("line", OTHER_SETTINGS, ids=ascii)
def test_a_secret_that_does_not_work_is_not_printed(fail: Fail, line: str) -> None:
    if "ftp://" in line:
        pytest.importorskip("fsspec")
    output = fail(line, SECRET)
    assert SECRET not in output
    assert OTHER_SETTINGS[line] in output


@pytest.mark.parametrize(
    "use",
    [
        lambda secret: TlsContext(TlsFiles(cert_file=__file__, key_file=secret)).current(),
        lambda secret: TlsContext(TlsFiles(ca_file=secret)).current(),
        lambda secret: credentials_from({"user": "ann", "password_file": secret}, {}),
        lambda secret: credentials_from({"token": secret}, {}),
        lambda secret: endpoints_from(f"coords://ann:{secret}@host".encode(), {}),
        lambda secret: Encryption({1: secret}),
        lambda secret: Encryption({secret: 1}),
        Encryption,
    ],
)
def test_a_traceback_has_no_secret(use: Callable[[str], object]) -> None:
    for content in CONTENTS.values():
        with pytest.raises((Misuse, TransportError)) as raised:
            use(content)
        assert SECRET not in "".join(traceback.format_exception(raised.value))


@pytest.mark.integration
def test_an_error_of_a_blob_store_has_no_password() -> None:
    pytest.importorskip("fsspec")
    store = BlobStore(f"memory://ann:{SECRET}@host/values")
    with pytest.raises(StorageUnavailable, match=r"ann:\*\*\*@host") as raised:
        store.read_unchecked("missing")
    assert SECRET not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    ("url", "name"),
    [
        (f"ftp://ann:{SECRET}/{SECRET}@host/backup", "ftp://host/backup"),
        (f"ftp://ann:{SECRET}@host/a@b", "ftp://host/a@b"),
        (f"abfs://host/backup?sv=1&sig={SECRET}", "abfs://host/backup?sv=1&sig=***"),
        ("ftp://host:21/a@b", "ftp://host:21/a@b"),
        ("ftp://[::1]/a@b", "ftp://[::1]/a@b"),
    ],
)
def test_the_name_of_a_backup_omits_only_credentials(url: str, name: str) -> None:
    assert place_of(url) == name


@pytest.mark.integration
@pytest.mark.parametrize("start", ["", "x/", "1/", "1#", "1,", "x;", "1?", "["])
def test_celery_shows_no_password(start: str) -> None:
    celery = pytest.importorskip("celery")
    pytest.importorskip("coord.celery")
    url = f"coord://ann:{start}{SECRET}@127.0.0.1:1"
    with celery.Celery(broker=url, backend=url, set_as_current=False) as app:
        try:
            assert SECRET not in app.conf.humanize()
            shown = f"{app.connection().as_uri()} {app.connection().info()} {app.backend.as_uri()}"
        except Misuse, ValueError:  # kombu parses it first
            shown = traceback.format_exc()
    assert SECRET not in shown


def test_a_malformed_header_of_a_webhook_is_not_printed() -> None:
    webhook = Webhook("http://127.0.0.1:1", None, {"authorization": f"Bearer\n{SECRET}"}, 1)
    with pytest.raises(ConnectionError, match="ValueError") as raised:
        webhook.post_json({}, "1")
    assert SECRET not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("path", ["/etc/no/such/file", "./missing", "~/missing", "ann.password"])
def test_a_mistyped_path_is_still_named(path: str) -> None:
    with pytest.raises(Misuse, match=f"{path}: No such file"):
        read_password(path)
