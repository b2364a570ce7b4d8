"""What the system lets a process use."""

from pathlib import Path

from coord.node.server.resources import Resources, memory_left_bytes

MIB = 2**20


def _system(
    tmp_path: Path, group: str, limits: dict[str, tuple[str, int, int]]
) -> tuple[Path, Path]:
    """Lay out /proc/self and /sys/fs/cgroup: limit, use and file caches in MiB by group."""
    process, groups = tmp_path / "proc" / "self", tmp_path / "groups"
    process.mkdir(parents=True)
    (process.parent / "meminfo").write_text("MemTotal: 9000000 kB\nMemAvailable: 1024000 kB\n")
    (process / "cgroup").write_text(f"0::{group}\n")
    for name, (most, used, caches) in limits.items():
        folder = groups / name
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "memory.max").write_text(most + "\n")
        (folder / "memory.current").write_text(f"{used * MIB}\n")
        (folder / "memory.stat").write_text(f"anon 5\ninactive_file {caches * MIB}\n")
    return process, groups


def test_the_tightest_limit_of_all_groups_counts(tmp_path: Path) -> None:
    limits = {"a": (str(300 * MIB), 250, 30), "a/b": ("max", 90, 0)}
    assert memory_left_bytes(*_system(tmp_path, "/a/b", limits)) == 80 * MIB


def test_without_limits_it_is_what_the_machine_has(tmp_path: Path) -> None:
    assert memory_left_bytes(*_system(tmp_path, "/", {"a": ("5", 0, 0)})) == 1000 * MIB


def test_what_the_system_does_not_tell_is_unknown(tmp_path: Path) -> None:
    assert memory_left_bytes(tmp_path / "a" / "b", tmp_path) == -1


def test_this_process_has_files_and_memory(tmp_path: Path) -> None:
    told = Resources(tmp_path)()
    assert told.data_dir == str(tmp_path)
    assert 0 < told.files_open < told.files_max
    assert told.memory_bytes > MIB


def test_a_setting_lowers_what_is_left(tmp_path: Path) -> None:
    most = Resources(tmp_path)().memory_bytes + 64 * MIB
    told = Resources(tmp_path, most)()
    assert told.memory_bytes + told.memory_left_bytes == most
    assert Resources(tmp_path, MIB)().memory_left_bytes == 0
