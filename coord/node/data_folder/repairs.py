"""What a member says when it cannot use its data folder: where, why, and what helps."""

import shlex

from coord.config import NodeConfig
from coord.errors import CoordError, Corruption, Misuse, Unavailable
from coord.protocol.parts import DamagedPart
from coord.wal.disk import is_full, is_shortage

_DEFAULT_TOKEN = "coord"


def exit_error(
    config: NodeConfig, error: Corruption | OSError, is_alone: bool, rescue: str = ""
) -> CoordError:
    """Return the error with which a member ends.

    Args:
        config: its settings.
        error: what was found.
        is_alone: whether it knows of no other member. Its log may name some.
        rescue: what became of the data in its memory, as a sentence; empty if it had none.

    Returns:
        Unavailable if another start may succeed without a repair, else Corruption or Misuse.
    """
    if isinstance(error, Corruption | DamagedPart):
        return Corruption(_damage_text(config, error, is_alone, rescue))
    name = config.name
    failed = f"{name} cannot write to its data folder {config.data_dir.absolute()}: {error}"
    if is_full(error):
        return Unavailable(f"{failed}. Free space on its disk, and start {name} again")
    if is_shortage(error):
        return Unavailable(f"{failed}. Raise that limit, and start {name} again")
    broken = "restore a backup" if is_alone else replace_text(name)
    return Misuse(
        f"{failed}. Check the permissions, the mount and the kernel's log, and start {name} again. "
        f"If the disk is broken, {broken}"
    )


def _damage_text(config: NodeConfig, damage: Exception, is_alone: bool, rescue: str) -> str:
    name = config.name
    folder = str(config.data_dir.absolute())
    message = f"the data folder {folder} of {name} is damaged: {damage}. {rescue}".rstrip()
    if not is_alone:
        return (
            f"{message} If the other members have a leader, nothing is lost: {replace_text(name)}. "
            "If not, see `coord snapshot restore --help`"
        )
    aside = f"{folder}.damaged"
    restore = ["coord", "snapshot", "restore", aside, "--salvage", "--name", name]
    restore += ["--data-dir", folder, "--initial-cluster", f"{name}={config.advertise_peer}"]
    if config.cluster_token != _DEFAULT_TOKEN:
        restore += ["--cluster-token", "TOKEN"]  # a secret
    if config.data_dir.with_name("node.log").exists() and config.data_dir.name == "data":
        message += (
            " For the embedded store, run `coord embedded restore BACKUP`, or `coord embedded "
            "restore --salvage`. Otherwise:"
        )
    return (
        f"{message} Restore a backup, or keep what is readable: "
        f"`{shlex.join(['mv', folder, aside])} "
        f"&& {shlex.join(restore)}`. But if other members have joined, {replace_text(name)}"
    )


def replace_text(name: str) -> str:
    """Return how a member gets a new copy of the data from the others."""
    return f"run `coord member replace {name}`, empty the folder and start {name} again"
