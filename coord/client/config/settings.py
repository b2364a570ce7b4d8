"""The settings of a client, and the search for endpoints if none are given."""

import os
import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Literal
lazy import pwd  # not on every system

import attrs

from coord.client.channel import LoopDialer, new_dialer
from coord.client.clock import boot_s
from coord.client.config.credentials import Credentials
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol import limits
lazy from coord.client.config.url import read_connection

ReadFrom = Literal["any", "leader"]
"""Which node answers reads: always the same one while it works, or the leader."""

ENDPOINTS_VARIABLE = "COORD_ENDPOINTS"
REQUIRED = "required"
"""Value of COORD_ENDPOINTS that forbids connecting without an address."""
NO_CREATE_VARIABLE = "COORD_EMBEDDED_NO_CREATE"
"""1 forbids a new embedded store even in a terminal, unless COORD_HOME chooses it; 0 allows one.

Unlike REQUIRED, it leaves COORD_ENDPOINTS unset, so that a .env file can still supply the address.
"""
_STANDARD_STREAMS = (0, 1, 2)
BLOCKED_MS_MAX = 600_000.0
"""How long sessions survive a blocked event loop by default; a loop that hangs must lose them."""


def check_blocked(blocked_ms_max: float) -> None:
    """Raise Misuse if the limit for a blocked event loop is negative."""
    if blocked_ms_max < 0:
        detail = f"max_blocked must be 0 or more; got {blocked_ms_max / 1000:g} s"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def check_timeout(timeout_ms: float) -> None:
    """Raise Misuse if a timeout is not above 0."""
    if not timeout_ms > 0:
        detail = f"timeout must be more than 0; got {timeout_ms / 1000:g} s"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


@attrs.frozen(kw_only=True)
class Settings:
    """How one client behaves.

    Attributes:
        endpoints: client addresses of some members; the others are learned. Empty: the embedded
            store of this machine.
        timeout_ms: timeout of a request, including retries.
        read_from: which node answers reads.
        attempt_ms: how long to wait before the request is also sent to another node.
        retry_ms: the first pause after a refusal; doubled each time up to retry_ms_max, with
            jitter.
        retry_ms_max: the longest such pause.
        heartbeat_ms: interval of heartbeats to a node with watches.
        silence_ms: a node that has an unanswered request and is silent for this long counts as
            lost.
        pending_max: maximum number of waiting requests; more raise Unavailable.
        pending_bytes_max: maximum size of unsent requests; more raise Unavailable.
        watch_backlog_bytes: a watch with so many unread bytes is paused until they are read.
        blocked_ms_max: how long another thread renews sessions while the event loop is blocked;
            0 starts no thread, as a simulator needs it.
        credentials: user and password for nodes that require a log-in.
        always_logs_in: log in even if it is not required, in a cluster that has users.
        use_reserve: writes may use the room that members reserve for draining a backlog.
        exposed_page, page_certificate: see Hello.
        make_dialer: creates the transport when the client is first used.
        draw: returns a random int between two bounds, both included.
        clock_s: a monotonic clock in seconds that includes suspensions.
    """

    endpoints: tuple[str, ...] = ()
    timeout_ms: float = 10_000.0
    read_from: ReadFrom = "any"
    attempt_ms: float = 1_000.0
    retry_ms: float = 10.0
    retry_ms_max: float = 500.0
    heartbeat_ms: float = 1_000.0
    silence_ms: float = 3_000.0
    pending_max: int = 1_000_000
    pending_bytes_max: int = 1024 * limits.MIB
    watch_backlog_bytes: int = limits.WATCH_WINDOW_BYTES
    blocked_ms_max: float = 0.0
    credentials: Credentials = attrs.field(factory=Credentials)
    always_logs_in: bool = False
    use_reserve: bool = False
    exposed_page: str = ""
    page_certificate: tuple[str, str, int] | None = None
    make_dialer: Callable[[], LoopDialer] = new_dialer
    draw: Callable[[int, int], int]
    clock_s: Callable[[], float] = boot_s


def names_cluster(endpoints: str | None) -> bool:
    """Tell whether the value of an option or of COORD_ENDPOINTS is meant as addresses."""
    return endpoints is not None and endpoints.strip().lower() != REQUIRED


def connection_value(given: object, environment: Mapping[str, str]) -> str:
    """Return the URL or the path of a connection file that is given; "" if it is anything else.

    Args:
        given: as for `endpoints_from`.
        environment: environment with COORD_ENDPOINTS.
    """
    if given is None:
        given = environment.get(ENDPOINTS_VARIABLE, "")
    if isinstance(given, list | tuple) and all(isinstance(part, str) for part in given):
        given = ",".join(given)
    if isinstance(given, os.PathLike):
        return str(Path(given).absolute())
    text = given.strip() if isinstance(given, str) else ""
    is_file = text.startswith(("/", "./", "../", "~/")) or text.endswith(".conn")
    is_url = text.lower().startswith(("coord://", "coords://"))
    return text if is_url or (is_file and "://" not in text) else ""


def endpoints_from(
    given: str | Iterable[str] | None, environment: Mapping[str, str]
) -> tuple[str, ...]:
    """Return the addresses to connect to, without duplicates.

    Args:
        given: a list of addresses, or a string separated by commas, semicolons or spaces. After an
            ipc address, only a comma separates, because its path may contain the others. Without a
            scheme, tcp is used. Or a URL or a connection file. None: read COORD_ENDPOINTS.
        environment: environment with COORD_ENDPOINTS.

    Returns:
        Addresses with a scheme; empty for the embedded store.

    Raises:
        Misuse: the list or an address is empty, an address contains a user, or no address is given
            and COORD_ENDPOINTS is "required".
    """
    if value := connection_value(given, environment):
        return read_connection(value).addresses
    if given is None:
        named = environment.get(ENDPOINTS_VARIABLE, "")
        if not named.strip():
            return ()
        given = named
    if isinstance(given, str) and given.strip().lower() == REQUIRED:
        detail = (
            f"{ENDPOINTS_VARIABLE} is {REQUIRED!r}, but no address was given; pass the cluster's "
            "address, such as tcp://host:7412"
        )
        raise Misuse(detail)
    parts = given.rstrip(", \t\r\n").split(",") if isinstance(given, str) else list(given)
    if not all(isinstance(part, str) for part in parts):
        shown = "a value that may contain a password" if "@" in repr(given) else repr(given)
        raise Misuse(f"addresses must be str, got {shown:.200}")
    addresses = [*_addresses(part.strip()) for part in parts]
    if any("@" in address and not address.startswith("ipc://") for address in addresses):
        detail = "an address must not contain a user and password; use user= and password="
        raise Misuse(f"{detail}, or a URL that begins with coords://")
    if not addresses or not all(addresses):
        raise Misuse(f"no address in {given!r}")
    with_scheme = (a if "://" in a else f"tcp://{a}" for a in addresses)
    return tuple(dict.fromkeys(with_scheme))


def endpoints_to_connect(
    given: str | Iterable[str] | None, environment: Mapping[str, str]
) -> tuple[str, ...]:
    """Like `endpoints_from`, for a process that is about to connect.

    Raises:
        Misuse: also if connecting would create an embedded store that nobody knows of.
    """
    endpoints = endpoints_from(given, environment)
    if not endpoints and not _may_use_embedded(environment):
        detail = (
            f"no address was given, and there is no embedded store yet. Set {ENDPOINTS_VARIABLE} "
            "to the cluster's address, such as tcp://host:7412. To create an embedded store on "
            "this machine, set COORD_HOME to a persistent folder, or run `coord dev`"
        )
        raise Misuse(detail)
    return endpoints


def _may_use_embedded(environment: Mapping[str, str]) -> bool:
    """Tell whether the embedded store exists, or a person would know that it is being created."""
    if environment.get("COORD_HOME") or os.path.isdir(embedded_home(environment) / "data"):
        return True
    if environment.get(NO_CREATE_VARIABLE, "").strip():
        return not is_enabled(NO_CREATE_VARIABLE, environment)
    return any(map(os.isatty, _STANDARD_STREAMS))


def is_enabled(variable: str, environment: Mapping[str, str]) -> bool:
    """Return whether an environment variable has a value such as "1" or "true"."""
    return environment.get(variable, "").strip().lower() in ("1", "true", "yes", "on")


def _addresses(part: str) -> list[str]:
    return [part] if part.startswith("ipc://") else re.split(r"\s*[;\s]\s*", part)


def embedded_home(environment: Mapping[str, str]) -> Path:
    """Return the folder of the embedded store: COORD_HOME, else in the XDG data home.

    A relative XDG_DATA_HOME or HOME is ignored, because it would depend on the working directory.

    Raises:
        Misuse: none of them is set, and this user has no home.
    """
    named = environment.get("COORD_HOME")
    if named:
        # It may come from a file that was not read by a shell.
        in_home = named == "~" or named.startswith("~/")
        return _user_home(environment) / named[2:] if in_home else Path(named)
    data_home = environment.get("XDG_DATA_HOME", "")
    if not os.path.isabs(data_home):
        return _user_home(environment) / ".local/share/coord"
    return Path(data_home) / "coord"


def _user_home(environment: Mapping[str, str]) -> Path:
    home = environment.get("HOME", "")
    if os.path.isabs(home):
        return Path(home)
    try:
        return Path(pwd.getpwuid(os.getuid()).pw_dir)
    except (ImportError, KeyError) as error:
        raise Misuse(
            "this user has no home directory for the embedded store: set COORD_HOME or "
            "COORD_ENDPOINTS"
        ) from error


def own_store() -> str:
    """Describe the store that is used without an endpoint."""
    return f"the embedded store in {embedded_home(os.environ)}"
