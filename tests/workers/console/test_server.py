"""The address of the console, and the libraries that it needs."""

import asyncio
import importlib.util
import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock
from urllib.error import URLError
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from coord.cli.jobs.console import console
from coord.errors import Misuse, NotDone
from coord.testing.local_cluster import started_cluster
from coord.workers.console.address import listen
from tests.waiting import until


def test_without_its_libraries_the_command_names_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    error = CliRunner().invoke(console, ["--endpoints", "tcp://127.0.0.1:1"]).exception
    assert isinstance(error, Misuse)
    assert "pip install starlette uvicorn" in str(error)


@pytest.mark.parametrize("address", ["0.0.0.0:7480", "[::]:0", "console.example:80"])
def test_an_address_that_others_can_reach_needs_an_option(address: str) -> None:
    with pytest.raises(Misuse, match="--allow-remote"):
        listen(address, allow_remote=False)


@pytest.mark.parametrize(
    "address",
    ["", "7480", "localhost", "localhost:http", "localhost:99999", "http://127.0.0.1:7480"],
)
def test_an_invalid_address_is_refused(address: str) -> None:
    with pytest.raises(Misuse, match="HOST:PORT"):
        listen(address, allow_remote=False)


def test_the_error_names_an_address_in_use() -> None:
    with listen("127.0.0.1:0", allow_remote=False) as first:
        first.listen()
        address = f"127.0.0.1:{first.getsockname()[1]}"
        with pytest.raises(NotDone, match=address):
            listen(address, allow_remote=False)


@pytest.mark.integration
def test_a_local_cluster_can_start_a_console(tmp_path: Path) -> None:
    pytest.importorskip("uvicorn")
    with started_cluster(tmp_path, nodes=1, options=("--console",)) as cluster:
        address = cluster.state["console"]
        until(lambda: f"console at {address}" in cluster.log(), cluster.log)
        with urlopen(f"{address}/api/v1/overview") as reply:
            assert [member["name"] for member in json.load(reply)["members"]] == ["n1"]
    with pytest.raises(URLError):
        urlopen(address)


@pytest.mark.parametrize(
    ("is_remote", "has_tls", "warns"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_a_console_that_others_can_reach_without_tls_warns(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    is_remote: bool,
    has_tls: bool,
    warns: bool,
) -> None:
    uvicorn = pytest.importorskip("uvicorn")
    from coord.workers.console import server

    monkeypatch.setattr(uvicorn.Server, "serve", AsyncMock())
    monkeypatch.setattr(server, "is_loopback", lambda host: not is_remote)
    with listen("127.0.0.1:0", allow_remote=True) as listening:
        asyncio.run(server.serve(Mock(), listening, tls=Mock() if has_tls else None))
    assert ("without TLS" in capsys.readouterr().err) is warns
