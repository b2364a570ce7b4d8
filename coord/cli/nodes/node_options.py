"""Node options of `serve`, which `up` passes on to every node it starts."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from coord.config import AFFINITIES
from coord.process.log_options import LOG_FORMATS, LOG_LEVELS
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
        "Also take a snapshot when replaying the log would take this long. 0 disables this.",
    ),
    (
        "unpacked-keys",
        limits.UNPACKED_KEYS,
        "Above this number of keys, compress idle keys and move them to disk. 0 disables this.",
    ),
    (
        "memory-bytes",
        0,
        "Memory limit per member. New data is rejected before it is reached. 0 uses the "
        "system's limit.",
    ),
    (
        "feature-level",
        0,
        "Keep the formats at this level (9 or more), so that you can downgrade. 0 uses the newest.",
    ),
    (
        "log-bytes-in-memory",
        limits.LOG_BYTES_IN_MEMORY,
        "Bytes of log kept in memory for slow followers.",
    ),
    (
        "disk-reserve-bytes",
        limits.DISK_RESERVE_BYTES,
        "Bytes of disk space to keep free, in addition to the space for the next snapshot. "
        "A member keeps at least 16 MiB, and at least half the size of its store up to 64 MiB. "
        "With 0, it keeps no space free.",
    ),
)

_NAMES = (*(name for name, _, _ in _NUMBERS), "log-level", "log-format", "affinity")

_PORTS = (
    ("", "clients", "If set, tcp:// addresses for that port use TLS."),
    ("peer-", "the other members", "Default: the client port's three TLS files, if all are given."),
)
_TLS_FILES = (
    ("cert-file", "Certificate for {who}, PEM. {note}"),
    ("key-file", "Private key of the certificate, without a password."),
    (
        "trusted-ca-file",
        "Require {who} to present a certificate signed by this certificate authority.",
    ),
)
_TLS_FLAGS = (
    (
        "client-cert-auth",
        "Require certificates. Needs {prefix}trusted-ca-file, and is implied by it.",
    ),
    (
        "auto-tls",
        "If no certificate is given, generate one. The other side is not verified.",
    ),
    ("allow-plain", "Also accept {who} without TLS. Use this while migrating to TLS."),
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
            help="auto: pin all threads of a node to one CPU. none: let the operating system "
            "decide.",
        ),
        click.option(
            "--unsafe-no-fsync",
            is_flag=True,
            help="For development only: skip fsync. Data is lost if the machine crashes.",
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
        *(["--from-clock"] if tuning.get("from_clock") else []),
        *(
            f"--{name}" if value is True else f"--{name}={value}"
            for name, value in secured
            if value
        ),
    ]
