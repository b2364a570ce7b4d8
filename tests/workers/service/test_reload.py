"""The files that `coord worker start --reload` watches."""

import asyncio
import os
import py_compile
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from coord.workers.service import reload
from coord.workers.service.reload import times


def test_unreadable_paths_are_skipped(tmp_path: Path) -> None:
    for name in ("shop/jobs.py", "shop/notes.txt", ".venv/library.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "loop.py").symlink_to("loop.py")
    assert list(times(tmp_path)) == [tmp_path / "shop" / "jobs.py"]
    assert times(tmp_path / "deleted") == {}


def create(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    return path


def test_installed_packages_are_skipped_in_an_environment_of_any_name(tmp_path: Path) -> None:
    create(tmp_path / "env/lib/site-packages/library.py")
    own = create(tmp_path / "shop/venv/jobs.py")
    assert list(times(tmp_path)) == [own]


def test_a_linked_package_is_watched_once(tmp_path: Path) -> None:
    own = create(tmp_path / "project/jobs.py")
    create(tmp_path / "common/mail.py")
    (own.parent / "common").symlink_to(tmp_path / "common")
    (own.parent / "loop").symlink_to(own.parent)
    assert list(times(own.parent)) == [own, own.parent / "common/mail.py"]


@pytest.mark.parametrize(("name", "is_watched"), [("src", True), ("site-packages", False)])
def test_an_application_elsewhere_is_watched_or_reported(
    name: str, is_watched: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = create(tmp_path / name / "distant_shop/__init__.py").parent
    monkeypatch.syspath_prepend(package.parent)
    with capture_logs() as warnings:
        assert (package in reload.source_folders("distant_shop.jobs:app")) is is_watched
    assert bool(warnings) is not is_watched


def test_an_edit_discards_bytecode_of_the_same_second(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = create(tmp_path / "jobs.py")
    os.utime(source, (100.1, 100.1))
    bytecode = Path(str(py_compile.compile(str(source))))
    before = times(tmp_path)
    os.utime(source, (100.9, 100.9))

    def changed() -> None:
        raise InterruptedError

    monkeypatch.setattr(reload, "POLL_S", 0)
    with pytest.raises(InterruptedError):
        asyncio.run(reload.call_on_change(tmp_path, changed, before))
    assert not bytecode.exists()
