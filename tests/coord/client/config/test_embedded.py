"""Where the embedded default lives, and who starts it."""

import fcntl
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

import coord
from coord.client.config.embedded import (
    SOCKET_PATH_BYTES_MAX,
    _is_ending,
    _module_folders,
    ensure_running,
    place_of,
    start_if_gone,
)
from coord.errors import Misuse, Unavailable
from tests.waiting import until


def test_embedded_store_folder_is_private_to_the_user(tmp_path: Path) -> None:
    home = tmp_path / "a" / "b"
    place = place_of({"COORD_HOME": str(home)})
    assert place.home == place.sockets == home
    assert home.stat().st_mode & 0o077 == 0


def test_programs_with_other_temporary_folders_share_the_sockets_of_a_long_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, usual = tmp_path / ("x" * SOCKET_PATH_BYTES_MAX), tempfile.gettempdir()
    with socket.socket(socket.AF_UNIX) as listening:
        for number, kind in enumerate(("first", "another", "with an old folder")):
            with tempfile.TemporaryDirectory(dir=usual) as temporary:
                monkeypatch.setattr(tempfile, "tempdir", temporary)
                place = place_of({"COORD_HOME": str(home)})
                assert place.home == home
                assert len(os.fsencode(place.client_socket)) <= SOCKET_PATH_BYTES_MAX
                if number == 2:
                    place.sockets.mkdir()
                    (place.sockets / "client").touch()
                with (home / "lock").open("w") as lock:
                    fcntl.flock(lock, fcntl.LOCK_EX)  # it runs
                    start_if_gone(place)
                if number == 0:
                    listening.bind(str(place.client_socket))
                    listening.listen()
                with socket.socket(socket.AF_UNIX) as connecting:
                    connecting.connect(str(place.client_socket))
                assert (home / "client").is_socket(), kind


def test_a_folder_that_cannot_be_made_is_a_misuse(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(Misuse):
        place_of({"COORD_HOME": str(tmp_path / "file" / "home")})


def test_embedded_store_is_not_started_while_its_lock_is_held(tmp_path: Path) -> None:
    environment = {"COORD_HOME": str(tmp_path)}
    with open(tmp_path / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        address = ensure_running(environment)
    assert address == f"ipc://{tmp_path / 'client'}"
    assert not (tmp_path / "node.log").exists()


def test_a_slow_start_is_reported_as_such(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.client.config.embedded.START_MS_MAX", 0)
    monkeypatch.setattr(subprocess, "Popen", Mock(return_value=Mock(pid=7, poll=lambda: None)))
    with pytest.raises(Unavailable, match=r"process 7\) is still starting"):
        ensure_running({"COORD_HOME": str(tmp_path)})


def test_a_missing_socket_is_not_blamed_on_its_folder() -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        coord.connect(f"ipc://{folder}/client", timeout=0.3) as client,
        pytest.raises(Unavailable, match="no such socket file"),
    ):
        client.get("a")


def test_store_process_uses_the_programs_import_path_without_its_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = str(Path(coord.__file__).parents[1])
    monkeypatch.chdir(tmp_path)
    for program, expected in (
        (["", "/lib/python", "/site", source], ["/lib/python", "/site", source]),
        (["/lib/python", "vendored", source], ["/lib/python", f"{tmp_path}/vendored", source]),
        ([source, "/lib/python"], [source, "/lib/python"]),
        (["/lib/python", "/a.pex"], ["/lib/python", "/a.pex", source]),
    ):
        monkeypatch.setattr(sys, "path", program)
        assert _module_folders() == expected


@pytest.mark.skipif(sys.platform != "linux", reason="this machine restarts it a moment later")
def test_zombie_process_is_distinguished_from_a_running_one() -> None:
    with subprocess.Popen([sys.executable, "-c", ""]) as ended:
        # Nobody has asked for its exit code yet, so it stays as a zombie.
        until(lambda: _is_ending(f"{ended.pid}\n".encode()))
    assert not _is_ending(f"{ended.pid}\n".encode())
    assert not _is_ending(f"{os.getpid()}\n".encode())
    assert not _is_ending(b"")


@pytest.mark.parametrize(("variable", "warnings"), [("HOME", 1), ("COORD_HOME", 0)])
def test_starting_a_store_that_was_not_chosen_warns_once(
    variable, warnings, tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr("coord.client.config.embedded._wait", Mock())
    monkeypatch.setattr(subprocess, "Popen", Mock(return_value=Mock(pid=7)))
    for _ in range(2):
        ensure_running({variable: str(tmp_path)})
    assert caplog.text.count("COORD_ENDPOINTS is not set") == warnings
