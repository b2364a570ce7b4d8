"""The file paths and users of a server."""

import re
from pathlib import Path

import attrs

from coord.client.config.credentials import read_password
from coord.errors import Misuse

MEMBER_ACCOUNT = "coord"
WORKER_ACCOUNT = "coord-worker"
CONSOLE_ACCOUNT = "coord-console"
"""The system users. There are three, so that no job or page can read the member's key and data."""

ALERTS_ACCOUNT = "coord-alerts"
"""The system user of `coord alerts`, whose environment contains the tokens of its receivers."""

WORKER_HOME = "/var/lib/coord-worker"
"""Where jobs may write; the worker's unit has systemd create it."""

PROGRAMS_ROLE = "programs"
"""The role for the keys of an application outside its job space."""
ALERTS = "coord-alerts"
"""The user and the role of `coord alerts`. An existing cluster may have its own named `alerts`."""
USERS = {
    "root": ("root",),
    "app": ("operator", PROGRAMS_ROLE),
    # `operator` lets it store the schedules that its code declares.
    "worker": ("worker", "operator", PROGRAMS_ROLE),
    "console": ("operator",),
    "backup": ("root",),
    ALERTS: (ALERTS,),
}
"""The users of a secure installation and their roles, for servers, Compose and the Helm chart."""
PAGE = "page"
"""The connection of the console's process, which has no user: people log in on the page."""


def _absolute(path: Path | str) -> Path:
    return Path(path).absolute()


def _found(file: Path, pattern: str) -> str:
    match = re.search(pattern, file.read_text() if file.exists() else "", re.MULTILINE)
    return match[1] if match else ""


@attrs.frozen
class Machine:
    """The paths of a machine, under a folder that stands for `/`."""

    root: Path = attrs.field(default=Path("/"), converter=_absolute)

    @staticmethod
    def of_connection(file: str | None) -> Machine | None:
        """Return the machine whose own connection file this is; None for any other file."""
        path = _absolute(file or "/")
        machine = Machine(path.parent.parent.parent)
        return machine if path in map(machine.connection, USERS) else None

    @property
    def is_real(self) -> bool:
        """Whether the root is `/`. Only then are system users, owners and systemd touched."""
        return self.root == Path("/")

    @property
    def etc(self) -> Path:
        """The folder of settings and connection files."""
        return self.root / "etc/coord"

    @property
    def tls(self) -> Path:
        """The folder of the certificates `ca`, `member` and `console`, and their keys."""
        return self.etc / "tls"

    @property
    def units(self) -> Path:
        """The folder of systemd's units."""
        return self.root / "etc/systemd/system"

    @property
    def app(self) -> Path:
        """The default folder of the application."""
        return self.root / "srv/app"

    @property
    def backups(self) -> Path:
        """The default place of the continuous backup."""
        return self.root / "var/backups/coord-continuous"

    @property
    def backup_place(self) -> str:
        """The place of the continuous backup, as its unit has it; "" if that does not say."""
        return _found(self.units / "coord-backup-follow.service", r"^ExecStart=.* follow (\S+)")

    @property
    def space(self) -> str:
        """The job space, as the console has it; "" without one."""
        return _found(self.etc / "console.env", r"^COORD_SPACE=(\S+)")

    def side_services(self) -> list[str]:
        """Return the units that it has beside a member, the workers first."""
        files = sorted(self.etc.glob("worker-*.toml"))
        workers = [f"coord-worker@{file.stem.removeprefix('worker-')}" for file in files]
        names = [file.name for file in sorted(self.units.glob("coord-*")) if file.is_file()]
        others = [name for name in names if name.endswith((".service", ".timer"))]
        has_workers = "coord-worker@.service" in others
        return [*(workers if has_workers else ()), *(name for name in others if "@." not in name)]

    def settings(self, name: str) -> Path:
        """Return the settings file of a member."""
        return self.etc / f"{name}.toml"

    def data(self, name: str) -> Path:
        """Return the data folder of a member."""
        return self.root / "var/lib/coord" / name

    def connection(self, user: str) -> Path:
        """Return the connection file of a user of the cluster."""
        return self.etc / f"{user}.conn"

    def member_name(self) -> str | None:
        """Return the name of the member that has a settings file here; None if there is none.

        Raises:
            Misuse: there are several.
        """
        files = sorted(self.etc.glob("*.toml"))
        names = [file.stem for file in files if not file.name.startswith("worker-")]
        if len(names) > 1:
            detail = f"{self.etc} has the settings of several members: {', '.join(names)}"
            raise Misuse(detail)
        return names[0] if names else None

    def passwords(self) -> dict[str, str]:
        """Return the passwords of those users that have a connection file here.

        Raises:
            Misuse: a file cannot be read.
        """
        files = {user: self.connection(user) for user in USERS}
        return {user: read_password(str(file)) for user, file in files.items() if file.exists()}
