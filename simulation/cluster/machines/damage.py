"""Damages the files of a data folder, as disks, copies and people do."""

from collections.abc import Mapping
from random import Random

from coord.errors import Corruption
from coord.wal.kept_segments import KEPT_SUFFIX
from coord.wal.origin import ORIGIN_NAME
from coord.wal.part_files import is_part_name, verify_parts
from coord.wal.segment import segment_name, segment_numbers
from coord.wal.wal import is_log_file
from simulation.cluster.faults import FileDamage
from simulation.cluster.machines.disk import SECTOR_BYTES, SimulatedDisk


def copy_of(disk: SimulatedDisk) -> dict[str, bytes]:
    """Return the files with a member's data."""
    return {
        name: disk.peek(name) for name in disk.list() if is_log_file(name) or name == ORIGIN_NAME
    }


def damage(disk: SimulatedDisk, harm: FileDamage, rng: Random, copy: Mapping[str, bytes]) -> str:
    """Harm one file durably, most often the end of the log or a part file; return its name.

    Args:
        disk: a disk that contains a log.
        harm: what to do.
        rng: selects the file and the offset.
        copy: the replacement files for OLDER and FOREIGN. If it lacks the name, the file is
            removed.
    """
    newest = segment_name(segment_numbers(disk)[-1])
    name = newest if rng.random() < 0.5 else rng.choice(sorted(copy_of(disk)))
    if (parts := list(filter(is_part_name, disk.list()))) and rng.random() < 0.4:
        name = rng.choice(parts)
    _damage_file(disk, name, harm, rng, copy)
    return name


def damage_kept_segment(disk: SimulatedDisk, rng: Random) -> bool:
    """Damage a segment that is kept for other members; return whether there was one."""
    names = [name for name in disk.list() if name.endswith(KEPT_SUFFIX) and any(disk.peek(name))]
    if names:
        name = rng.choice(names)
        copy = {name: disk.peek(rng.choice(names))}
        _damage_file(disk, name, rng.choice(tuple(FileDamage)), rng, copy)
    return bool(names)


def _damage_file(
    disk: SimulatedDisk, name: str, harm: FileDamage, rng: Random, copy: Mapping[str, bytes]
) -> None:
    data = disk.peek(name)
    offset = rng.randrange(len(data.rstrip(b"\0")))
    if harm is FileDamage.CUT:
        disk.poke(name, data[:offset])
    elif harm is FileDamage.ZEROED:
        disk.poke(name, data[: offset - offset % SECTOR_BYTES].ljust(len(data), b"\0"))
    elif harm is FileDamage.FLIPPED:
        disk.flip(name, 8 * offset + rng.randrange(8))
    else:
        disk.erase(name)  # a process that has it open continues to write to it
        if harm is not FileDamage.REMOVED and name in copy:
            disk.poke(name, copy[name])


def has_damaged_parts(disk: SimulatedDisk) -> bool:
    """Whether a part in any file has a wrong checksum."""
    try:
        for name in filter(is_part_name, disk.list()):
            file = disk.open(name)
            list(verify_parts(file, int(name.partition("-")[2], 16), 0, file.size_bytes))
    except Corruption:
        return True
    return False
