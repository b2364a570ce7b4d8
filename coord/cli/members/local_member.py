"""The member on a machine: its settings, and its data folder.

The settings file is the operator's. Only the lines that say where the member listens and how it
finds its cluster are ever changed, and all others stay as they are written.
"""

import ipaddress
import itertools
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import attrs
import tomlkit

from coord.certificates.hosts import plain_host
from coord.certificates.port import PortTls
from coord.cli.settings_file import BYTES_MAX, option_name, read_settings
from coord.config import NodeConfig
from coord.errors import Misuse
from coord.process.directory_sync import sync_directory_at
from coord.process.text_files import read_text_file
from coord.server_setup import writer
from coord.server_setup.layout import Machine
from coord.server_setup.plan import Entry
from coord.transport.addresses import secured

Settings = Mapping[str, Any]
"""Options of `coord serve` by name; in changes, None removes one."""

_PORTS = ("listen-peer", "listen-client", "advertise-peer", "advertise-client")
_SIDE_PORTS = ("listen-http", "listen-etcd")
_MEMBER_SPECIFIC_OPTIONS = ("name", "data-dir", "initial-cluster", "join", "learner", "member-url")
_ADDRESS = re.compile(r"(?P<scheme>\w+://)?(?P<host>.*):(?P<port>\d+)")
_FILE_SYSTEM_FOLDERS = ("lost+found", ".snapshot", ".zfs")


@attrs.frozen
class LocalMember:
    """A member that a machine runs, or is about to."""

    machine: Machine
    name: str

    @property
    def unit(self) -> str:
        """Its service."""
        return f"coord@{self.name}"

    @property
    def file(self) -> Path:
        """Its settings file."""
        return self.machine.settings(self.name)

    @property
    def data(self) -> Path:
        """Its data folder."""
        return self.machine.data(self.name)

    @property
    def is_prepared(self) -> bool:
        """Whether its machine has the authority and the passwords of `coord server set-up`."""
        return self.machine.connection("root").exists()

    @property
    def space(self) -> str:
        """The job space of its prepared machine, as its console has it."""
        return self.machine.space or "coord/"

    def settings(self) -> Settings:
        """Return its settings; none without a file."""
        return read_settings(str(self.file), "serve") if self.file.exists() else {}

    def config(self, changes: Settings | None = None) -> NodeConfig:
        """Return its addresses, certificates and token, as they would be after `changes`.

        Raises:
            Misuse: they are missing or unusable.
        """
        tls = [field.name.replace("_", "-") for field in attrs.fields(PortTls)]
        wanted = (*_PORTS, "cluster-token", "learner", *tls, *(f"peer-{option}" for option in tls))
        settings = {**self.settings(), **(changes or {})}
        if not all(settings.get(option) for option in _PORTS[:2]):
            raise Misuse(f"{self.file} must set both listen-peer and listen-client")
        given = {
            option.replace("-", "_"): settings[option] for option in wanted if settings.get(option)
        }
        return NodeConfig(name=self.name, data_dir=self.data, **given)

    def moved(self, peer: str | None, client: str | None) -> dict[str, str]:
        """Return the settings that move it to these addresses; None leaves an address as it is."""
        settings = self.settings()
        changes = {}
        for port, address in (("peer", peer), ("client", client)):
            listens = f"listen-{port}"
            advertises = f"advertise-{port}"
            before = settings.get(advertises) or settings.get(listens)
            if address is None or secured(address) == secured(before or ""):
                continue
            changes[advertises if advertises in settings else listens] = address
            if before:
                host = _split_address(address)[1]
                shift = _split_address(address)[2] - _split_address(before)[2]
                for key in (listens, *(_SIDE_PORTS if port == "client" else ())):
                    if key in settings and key not in changes:
                        port_shift = shift if key == listens else 0
                        changes[key] = _with_host(settings[key], host, port_shift)
        return changes

    def change(self, changes: Settings) -> None:
        """Write changes into the settings file, which is created if it is missing.

        Raises:
            Misuse: see `edit_settings`; nothing was changed.
        """
        entry = Entry(self.file, "", owner="")
        text = ""
        if self.file.exists():
            text = read_text_file(str(self.file), BYTES_MAX)
            owner = self.file.stat()
            entry = attrs.evolve(entry, path=self.file.resolve(), mode=owner.st_mode & 0o777)
        if (new := edit_settings(text, changes)) != text:
            writer.put(self.machine, attrs.evolve(entry, content=new.encode()))
            if text and self.machine.is_real:
                shutil.chown(entry.path, owner.st_uid, owner.st_gid)

    def set_data_aside(self) -> Path | None:
        """Leave no data in the data folder; return where they are now, or None without any."""
        if not (paths := _contents(self.data)):
            return None
        names = (f"{self.name}.old{f'.{n}' if n > 1 else ''}" for n in itertools.count(1))
        aside = next(path for name in names if not (path := self.data.with_name(name)).exists())
        if self._is_mount_or_link:
            aside.mkdir(mode=0o700)
            for data_path in paths:
                shutil.move(data_path, aside)
        else:
            self.data.rename(aside)
        sync_directory_at(aside.parent)
        return aside

    def delete_data(self) -> None:
        """Delete its data."""
        for path in _contents(self.data):
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
        if self.data.exists() and not self._is_mount_or_link and not any(self.data.iterdir()):
            self.data.rmdir()

    def take_data(self, folder: Path) -> None:
        """Make a folder its data, after the former ones were set aside."""
        writer.hand_over(self.machine, folder)
        if self._is_mount_or_link:
            for path in _contents(folder):
                shutil.move(path, self.data)
            folder.rmdir()
            writer.hand_over(self.machine, self.data)
        else:
            shutil.rmtree(self.data, ignore_errors=True)  # at most, what its volume had made
            folder.rename(self.data)
        sync_directory_at(self.data.parent)

    @property
    def has_data(self) -> bool:
        """Whether its data folder holds anything."""
        return bool(_contents(self.data))

    @property
    def _is_mount_or_link(self) -> bool:
        """Whether the folder is a mount point or a link, so that only its contents can move."""
        return self.data.is_mount() or self.data.is_symlink()


def edit_settings(text: str, changes: Settings) -> str:
    """Return a settings file with other values for `coord serve`, and all else as it was."""
    if not changes:
        return text
    document = tomlkit.parse(text)
    table_name = next((name for name in document if option_name(name) == "serve"), "serve")
    serve = document.setdefault(table_name, tomlkit.table())
    for table in (document, serve):
        for key in [key for key in table if option_name(key) in changes]:
            del table[key]
    serve.update({name: value for name, value in changes.items() if value is not None})
    return tomlkit.dumps(document)


def settings_for_host(settings: Settings, host: str, shift: int) -> dict[str, Any]:
    """Return the settings of a member for one on another host, with ports higher by `shift`."""
    new_settings = {
        name: value for name, value in settings.items() if name not in _MEMBER_SPECIFIC_OPTIONS
    }
    for name in new_settings.keys() & {*_PORTS, *_SIDE_PORTS}:
        # Without an advertised address, the one it listens on is told to others.
        is_advertised = name in _PORTS and (
            name.startswith("adv") or f"advertise{name[6:]}" not in new_settings
        )
        new_settings[name] = _with_host(
            new_settings[name], host, shift, is_advertised=is_advertised
        )
    return new_settings


def file_options(settings: Settings) -> list[str]:
    """Return the names of those options that are paths of certificates or keys."""
    return [name for name in settings if name.endswith("-file")]


def port_of(address: str) -> int:
    """Return the port of an address; 0 if it names none."""
    return _split_address(address)[2]


def _with_host(address: str, host: str, shift: int, *, is_advertised: bool = False) -> str:
    """Change the host and shift the port. A loopback or wildcard host stays unless advertised."""
    scheme, before, port = _split_address(address)
    if not port:
        return address
    if is_advertised or not _is_loopback_or_wildcard(before):
        before = f"[{host}]" if ":" in host and not host.startswith("[") else host
    return f"{scheme}{before}:{port + shift}"


def _is_loopback_or_wildcard(host: str) -> bool:
    try:
        return ipaddress.ip_address(plain_host(host)).is_loopback
    except Misuse:
        return True  # a wildcard
    except ValueError:
        return host == "localhost"


def _split_address(address: str) -> tuple[str, str, int]:
    match = _ADDRESS.fullmatch(address)
    if match is None or (":" in match["host"] and not match["host"].startswith("[")):
        return "", address, 0
    return match["scheme"] or "", match["host"], int(match["port"])


def _contents(folder: Path) -> list[Path]:
    paths = folder.iterdir() if folder.is_dir() else ()
    return [path for path in paths if path.name not in _FILE_SYSTEM_FOLDERS]
