"""The files that `coord worker start --reload` watches."""

from pathlib import Path

from coord.cli.jobs.workers.reload import times


def test_what_cannot_be_read_is_skipped(tmp_path: Path) -> None:
    for name in ("shop/jobs.py", "shop/notes.txt", ".venv/library.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "loop.py").symlink_to("loop.py")
    assert list(times(tmp_path)) == [tmp_path / "shop" / "jobs.py"]
    assert times(tmp_path / "deleted") == {}
