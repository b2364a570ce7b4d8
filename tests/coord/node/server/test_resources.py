"""What the system lets a process use."""

from pathlib import Path

import pytest

from coord.node.server.resources import Resources
from coord.process.memory_limits import memory_left_bytes, memory_limit_bytes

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


def test_machine_resources_apply_without_limits(tmp_path: Path) -> None:
    assert memory_left_bytes(*_system(tmp_path, "/", {"a": ("5", 0, 0)})) == 1000 * MIB


def test_values_the_system_does_not_report_are_unknown(tmp_path: Path) -> None:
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


def test_the_limit_is_the_least_of_the_setting_and_the_groups(tmp_path: Path) -> None:
    system = _system(tmp_path, "/a/b", {"a": (str(300 * MIB), 250, 30), "a/b": ("max", 90, 0)})
    limits = [memory_limit_bytes(setting * MIB, *system) // MIB for setting in (0, 200, 400)]
    assert limits == [300, 200, 300]


@pytest.mark.parametrize("mounted", ["memory/docker/1", "memory"])
def test_groups_of_version_1_count_also_inside_a_container(tmp_path: Path, mounted: str) -> None:
    process, groups = _system(tmp_path, "/", {})
    (process / "cgroup").write_text("5:cpu,cpuacct:/\n4:memory:/docker/1\n0::/\n")
    (group := groups / mounted).mkdir(parents=True)
    (group / "memory.limit_in_bytes").write_text(f"{300 * MIB}\n")
    (group / "memory.usage_in_bytes").write_text(f"{290 * MIB}\n")
    (group / "memory.stat").write_text(f"total_active_file {MIB}\ntotal_inactive_file {2 * MIB}\n")
    assert memory_limit_bytes(0, process, groups) == 300 * MIB
    assert memory_left_bytes(process, groups) == 13 * MIB
