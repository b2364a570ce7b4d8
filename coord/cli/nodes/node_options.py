"""Node options of `serve`, which `up` passes on to every node it starts."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from coord.config import AFFINITIES, LOG_FORMATS, LOG_LEVELS
from coord.protocol import limits

_NUMBERS: tuple[tuple[str, int, str], ...] = (
    ("tick-ms", limits.TICK_MS, "Length of a tick in milliseconds."),
    ("heartbeat-ticks", limits.HEARTBEAT_TICKS, "Ticks between a leader's heartbeats."),
    (
        "election-ticks",
        limits.ELECTION_TICKS,
        "Ticks without a leader until a member starts an election.",
    ),
    ("history-revisions", limits.HISTORY_REVISIONS, "Number of revisions to keep; 0 keeps all."),
    (
        "history-bytes",
        limits.HISTORY_BYTES,
        "Maximum size of the history in bytes; 0 for no limit.",
    ),
    ("snapshot-log-bytes", limits.SNAPSHOT_LOG_BYTES, "Bytes of log between snapshots."),
    (
        "snapshot-replay-ms",
        limits.SNAPSHOT_REPLAY_MS,
        "Also take a snapshot when a restart would need this long for the log; 0 for never.",
    ),
    (
        "unpacked-keys",
        limits.UNPACKED_KEYS,
        "Beyond this number of keys, idle ones are compressed and kept on disk; 0 for never.",
    ),
    (
        "memory-bytes",
        0,
        "Memory that a member may take; growth is refused in time. 0 for what the system allows.",
    ),
    (
        "feature-level",
        0,
        "Keep the log at the format of this level, to be able to go back. 0 for the newest.",
    ),
    (
        "log-bytes-in-memory",
        limits.LOG_BYTES_IN_MEMORY,
        "Bytes of log kept in memory for slow followers.",
    ),
    (
        "disk-reserve-bytes",
        limits.DISK_RESERVE_BYTES,
        "Free disk space in bytes that a member keeps beside its next snapshot.",
    ),
)

_NAMES = (*(name for name, _, _ in _NUMBERS), "log-level", "log-format", "affinity")

_PORTS = (
    ("", "clients", "With it, tcp:// addresses of that port mean tls://."),
    ("peer-", "the other members", "Default: the three files for clients, if all are given."),
)
_TLS_FILES = (
    ("cert-file", "Certificate for {who}, PEM. {note}"),
    ("key-file", "Private key of the certificate, without a password."),
    ("trusted-ca-file", "Require certificates signed by this authority from {who}."),
)
_TLS_FLAGS = (
    (
        "client-cert-auth",
        "Require certificates; implied by {prefix}trusted-ca-file, which it needs.",
    ),
    (
        "auto-tls",
        "Without a certificate: encrypt with a generated one, and check no certificates.",
    ),
    ("allow-plain", "Also accept {who} without TLS, while a cluster is switched to TLS."),
)


def tuning_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the tuning options, as keywords with the names of NodeConfig."""
    options = [
        click.option(f"--{name}", type=int, default=default, show_default=True, help=words)
        for name, default, words in _NUMBERS
    ]
    options += [
        click.option(
            "--log-level",
            type=click.Choice(LOG_LEVELS),
            default="info",
            show_default=True,
            help="Minimum level of log messages.",
        ),
        click.option(
            "--log-format",
            type=click.Choice(LOG_FORMATS),
            default="console",
            show_default=True,
            help="Plain text or JSON.",
        ),
        click.option(
            "--affinity",
            type=click.Choice(AFFINITIES),
            default="auto",
            show_default=True,
            help="auto: keep all threads of a node on one processor. none: let the system decide.",
        ),
        click.option(
            "--unsafe-no-fsync",
            is_flag=True,
            help="For development: do not wait for the disk. A crash of the machine loses data.",
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


def tls_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add etcd's TLS options for both ports, as keywords with the names of NodeConfig."""
    options = []
    for prefix, who, note in _PORTS:
        for name, words in _TLS_FILES:
            text = words.format(who=who, note=note)
            options.append(click.option(f"--{prefix}{name}", metavar="FILE", default="", help=text))
        for name, words in _TLS_FLAGS:
            text = words.format(who=who, prefix=f"--{prefix}")
            options.append(click.option(f"--{prefix}{name}", is_flag=True, help=text))
    for option in reversed(options):
        command = option(command)
    return command


def as_arguments(tuning: Mapping[str, object]) -> list[str]:
    """Return the command line options of `serve` for a node; missing ones keep their defaults."""
    named = ((name, tuning[key]) for name in _NAMES if (key := name.replace("-", "_")) in tuning)
    secured = (
        (f"{prefix}{name}", tuning.get(f"{prefix}{name}".replace("-", "_")))
        for prefix, _, _ in _PORTS
        for name, _ in (*_TLS_FILES, *_TLS_FLAGS)
    )
    return [
        *(f"--{name}={value}" for name, value in named),
        *(["--unsafe-no-fsync"] if tuning.get("unsafe_no_fsync") else []),
        *(
            f"--{name}" if value is True else f"--{name}={value}"
            for name, value in secured
            if value
        ),
    ]
