"""What a member reports of its own machine, in words. Pure functions."""

from coord.durations import span_text
from coord.protocol.limits import SLOW_SYNC_MS
from coord.protocol.requests import MachineStatus, StatusReply

FILES_SHARE = 0.9
MEMORY_SHARE = 0.1
LOSS_SHARE = 0.05  # packets sent again; a healthy network stays far below
MORE_FILES = "raise its limit of open files (LimitNOFILE of systemd, ulimit -n)"


def member_warnings(status: StatusReply) -> list[str]:
    """Return what is wrong now, each to follow the member's name, with what helps."""
    return machine_warnings(status.machine, status.sync_ms)


def is_held_up(status: StatusReply) -> bool:
    """Whether a member's disk explains that it is behind."""
    troubles = dict(status.machine.troubles)
    return "no_space" in troubles or "slow_disk" in troubles or status.sync_ms > SLOW_SYNC_MS


def machine_warnings(machine: MachineStatus, sync_ms: float) -> list[str]:
    """See member_warnings; `sync_ms` is that of the status."""
    troubles = dict(machine.troubles)
    where = f" in {machine.data_dir}" if machine.data_dir else ""
    found = []
    if "no_space" in troubles:
        text = f"has had no disk space{where} for {span_text(troubles['no_space'])}"
        found.append(f"{text}: free some or enlarge the disk, and it catches up by itself")
    if sync_ms > SLOW_SYNC_MS:
        since_ms = machine.slow_disk_ms
        text = f"has had a slow disk for {span_text(since_ms)}" if since_ms else "has a slow disk"
        took = f"take {sync_ms / 2:.0f} ms or more; iostat -x 1 shows its load"
        found.append(f"{text}: half of the writes to its log{where} {took}")
    elif "slow_disk" in troubles:
        text = f"has had stalls of its disk{where} for {span_text(troubles['slow_disk'])}"
        found.append(f"{text}: iostat -x 1 shows its load")
    if "lossy_links" in troubles:
        text = f"has been losing packets to other members for {span_text(troubles['lossy_links'])}"
        found.append(f"{text}: ip -s link shows the errors of its interfaces")
    if "crowded" in troubles:
        found.append(f"has turned clients away for {span_text(troubles['crowded'])}: {MORE_FILES}")
    elif machine.files_max and machine.files_open > FILES_SHARE * machine.files_max:
        text = f"has {machine.files_open} of {machine.files_max} files and connections open"
        found.append(f"{text}: {MORE_FILES}")
    left_bytes = machine.memory_left_bytes
    if 0 <= left_bytes < MEMORY_SHARE * machine.memory_bytes:
        text = f"uses {_mib(machine.memory_bytes)} of memory, and only {_mib(left_bytes)} are left"
        found.append(f"{text}: give it more, or the system ends it")
    return found


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / 2**20:,.0f} MiB"
