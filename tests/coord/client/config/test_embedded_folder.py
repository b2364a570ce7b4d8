"""The embedded store's folder does not disturb the project around it."""

import fcntl
import shutil
import socket
import subprocess

from click.testing import CliRunner

from coord.cli.backups.embedded import stop
from coord.client.config.embedded import place_of
from coord.client.config.embedded_folder import read_owner, write_owner


def test_an_old_link_is_replaced_and_a_copy_of_the_project_owns_its_store(tmp_path):
    home = tmp_path / "shop" / "store"
    home.mkdir(parents=True)
    (home / "project").symlink_to(home.parent)
    place_of({"COORD_HOME": str(home)})
    assert not (home / "project").is_symlink()
    assert read_owner(home) == home.parent
    copy = shutil.copytree(home.parent, tmp_path / "copy")
    assert read_owner(copy / "store") == copy


def test_a_link_that_an_old_program_adds_later_does_not_change_the_owner(tmp_path):
    home = place_of({"COORD_HOME": str(tmp_path / "store")}).home
    (owner := tmp_path / "müller ").mkdir()
    write_owner(home, owner)
    (home / "project").symlink_to(tmp_path)
    place_of({"COORD_HOME": str(home)})
    assert not (home / "project").is_symlink()
    assert read_owner(home) == owner


def test_git_ignores_only_the_files_of_the_store(tmp_path):
    home = place_of({"COORD_HOME": str(tmp_path / "store")}).home
    write_owner(home, tmp_path)
    (home / "data").mkdir()
    for name in ("data/log", "lock", "node.log", "notes.txt"):
        (home / name).touch()
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    status = subprocess.check_output(["git", "status", "--porcelain", "-uall"], cwd=tmp_path)
    assert status == b"?? store/notes.txt\n"


def test_files_of_the_user_are_kept(tmp_path):
    for name in (".gitignore", "project"):
        (tmp_path / name).write_text("mine")
    place_of({"COORD_HOME": str(tmp_path)})
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine", "mine"]


def test_stop_makes_the_folder_of_a_killed_store_copyable(tmp_path, monkeypatch):
    environment = {"COORD_HOME": str(tmp_path / "store")}
    home = place_of(environment).home
    monkeypatch.chdir(home)  # keeps the sockets' paths short
    for name in ("client", "peer"):
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(name)
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another program is starting the store
        assert CliRunner().invoke(stop, env=environment).exit_code == 0
        assert (home / "client").is_socket()
    assert CliRunner().invoke(stop, env=environment).output == "not running\n"
    shutil.copytree(home, tmp_path / "copy")
