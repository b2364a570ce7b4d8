"""Identifies a file system, so that two processes can tell whether they share a disk."""

import socket
from pathlib import Path

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")  # the same in all containers of a machine


def disk_id(folder: Path) -> str:
    """Return an ID of a folder's file system that is valid until a reboot; "" if it is unknown."""
    try:
        machine = _BOOT_ID.read_text().strip() if _BOOT_ID.exists() else socket.gethostname()
        return f"{machine}/{folder.stat().st_dev}"
    except OSError:
        return ""
