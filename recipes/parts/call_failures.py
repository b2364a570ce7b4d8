"""Tells what an exception says about a call to another service.

This is coord's only classifier of such errors. It states facts, and each caller has its own policy.
Classes are recognised by package and name, so that none of the libraries is imported. A class that
is not listed is recognised through its bases, or through the error that caused it.
"""

import errno
import re
from collections.abc import Callable, Iterator
from enum import Enum
from inspect import getattr_static
from typing import Any


class Failure(Enum):
    """What an exception says about the service that was called."""

    NONE = "none"  #: it has answered, or the error is the caller's
    NOT_SENT = "not sent"  #: no connection was made, so the request has had no effect
    BROKEN = "broken"  #: no complete answer came; the request may have taken effect


def failure_of(error: BaseException, address: str = "") -> Failure:
    """Classify an exception itself, by the nearest of its classes that is known.

    `address` is the one that was called. Without it, an error of gRPC is never NOT_SENT.
    """
    for name in _class_names(error):
        if name == "grpc.RpcError":
            return _of_grpc(error, address)
        if (rule := _RULES.get(name)) is not None:
            return rule if isinstance(rule, Failure) else rule(error)
    return Failure.NONE


def failure_within(error: BaseException) -> Failure:
    """Classify an exception with its causes and the members of its groups; BROKEN comes first."""
    links = {id(link): (link, failure_of(link)) for link in _links(error)}
    # A library knows better than the socket's error beneath its own, as for a timeout to connect.
    explained = {
        id(link.__cause__ or link.__context__)
        for link, failure in links.values()
        if failure is Failure.NOT_SENT and (link.__cause__ or not _is_of_socket(link))
    }
    failures = {
        failure
        for link, failure in links.values()
        if not (id(link) in explained and _is_of_socket(link))
    }
    worst_first = (Failure.BROKEN, Failure.NOT_SENT)
    return next((failure for failure in worst_first if failure in failures), Failure.NONE)


def may_name_outage(class_name: str) -> bool:
    """Guess from the bare name of a class whether an outage raises it. Use this only for advice."""
    return class_name in _OUTAGE_NAMES


def status_of(error: BaseException) -> int | None:
    """Return the HTTP status of the response that an exception itself reports; None without one."""
    readers = (_STATUS_READERS.get(name) for name in _class_names(error))
    status = next(filter(None, readers), _read_usual_status)(error)
    return int(status) if isinstance(status, int) and 100 <= status < 600 else None


def statuses_within(error: BaseException) -> set[int]:
    """Return the HTTP statuses of an exception, its causes and the members of its groups."""
    return set(filter(None, map(status_of, _links(error))))


def _class_names(error: BaseException) -> Iterator[str]:
    return (f"{cls.__module__.partition('.')[0]}.{cls.__name__}" for cls in type(error).__mro__)


def _is_of_socket(error: BaseException) -> bool:
    return type(error).__module__ in ("builtins", "socket", "ssl")


def _links(error: BaseException) -> list[BaseException]:
    """Return an exception and all that it wraps. Libraries mix `__cause__` and `__context__`."""
    links = [error]
    seen = {id(error)}
    for link in links:
        members = link.exceptions if isinstance(link, BaseExceptionGroup) else ()
        for inner in (*members, link.__cause__, link.__context__):
            if inner is not None and id(inner) not in seen:
                seen.add(id(inner))
                links.append(inner)
    return links


def _wrapped(error: BaseException) -> BaseException | None:
    """Return the exception that a library's own stands for."""
    candidates = (getattr_static(error, "reason", None), *error.args[:1], error.__cause__)
    return next((each for each in candidates if isinstance(each, BaseException)), None)


def _like_wrapped(error: BaseException) -> Failure:
    inner = _wrapped(error)
    return Failure.NONE if inner is None else failure_of(inner)


def _broken_unless(is_unsent: bool) -> Failure:
    return Failure.NOT_SENT if is_unsent else Failure.BROKEN


def _of_connection(error: BaseException) -> Failure:
    """Classify an error that a library raises both before and after it has connected."""
    return _broken_unless(_like_wrapped(error) is Failure.NOT_SENT)


def _of_system(error: OSError) -> Failure:
    # asyncio and AnyIO raise a plain OSError with this text if no address of a host answers.
    if _text_of(error).startswith(("Multiple exceptions: ", "All connection attempts failed")):
        return Failure.NOT_SENT
    return Failure.BROKEN if error.errno in _NETWORK_ERRNOS else Failure.NONE


def _of_postgresql(error: BaseException) -> Failure:
    if state := getattr(error, "sqlstate", None) or getattr(error, "pgcode", None):
        # The classes "connection exception" and "operator intervention", which includes timeouts.
        return Failure.BROKEN if state.startswith(("08", "57")) else Failure.NONE
    return _broken_unless(_POSTGRESQL_UNCONNECTED.match(_text_of(error)) is not None)


def _of_mysql(error: BaseException) -> Failure:
    number = error.args[0] if error.args else None
    return _MYSQL_NUMBERS.get(number, Failure.NONE) if isinstance(number, int) else Failure.NONE


def _of_redis(error: BaseException) -> Failure:
    return _broken_unless(" connecting to " in _text_of(error))


def _of_smtp(error: BaseException) -> Failure:
    is_closing = getattr(error, "smtp_code", None) == 421  # "service not available"
    return Failure.NOT_SENT if is_closing else Failure.NONE


def _of_ssh(error: BaseException) -> Failure:
    is_silent = _text_of(error).startswith(("Error reading SSH protocol banner", "No existing ses"))
    return Failure.NOT_SENT if is_silent else Failure.NONE


def _of_grpc(error: Any, address: str) -> Failure:
    code = error.code().name if hasattr(error, "code") else ""
    if code not in ("UNAVAILABLE", "DEADLINE_EXCEEDED"):
        return Failure.NONE
    # The code is the same for a connection that broke during the call, and even the text is for a
    # server that passes on the error of its own call. Only the address in the text tells.
    details = error.details() or ""
    called = address.rpartition("://")[2]
    is_refused = details.startswith("failed to connect to all addresses")
    return _broken_unless(code == "UNAVAILABLE" and is_refused and f":{called}: " in details)


def _text_of(error: BaseException) -> str:
    """Return the message of an exception, without calling a `__str__` of the application."""
    return next((text for text in error.args[:1] if isinstance(text, str)), "")


def _read_usual_status(error: BaseException) -> object:
    """Read a status where most libraries and applications store it, without running their code."""
    holders = (error, getattr_static(error, "response", None))
    names = ("status_code", "status", "http_status")
    values = (getattr_static(holder, name, None) for holder in holders for name in names)
    return next((value for value in values if isinstance(value, int)), None)


def _read_exhausted_status(error: BaseException) -> object:
    """Read the status for which urllib3 has used up its retries; only the text has it."""
    inner = _wrapped(error)
    match = re.fullmatch(r"too many (\d+) error responses", _text_of(error))
    return int(match[1]) if match else inner and status_of(inner)


def _read_at(*path: str) -> Callable[[BaseException], object]:
    """Return a function that reads a status along attributes or keys."""

    def read(value: Any) -> object:
        for name in path:
            value = value.get(name) if type(value) is dict else getattr(value, name, None)
        return value

    return read


type _Rule = Failure | Callable[[Any], Failure]

_NETWORK_ERRNOS = (errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTDOWN, errno.EHOSTUNREACH)
_POSTGRESQL_UNCONNECTED = re.compile(
    "connection failed|connection is bad|connection to server (at|on)|failed to resolve host"
    "|could not (connect|translate host)"
)
_MYSQL_NUMBERS = {
    **dict.fromkeys((1040, 2002, 2003, 2005), Failure.NOT_SENT),  # full, refused or unknown
    **dict.fromkeys((1053, 1927, 2006, 2013, 2055), Failure.BROKEN),  # shut down, killed or lost
}
_HTTPX: dict[_Rule, str] = {
    Failure.NOT_SENT: "ConnectError ConnectTimeout",
    Failure.BROKEN: "NetworkError ReadTimeout WriteTimeout RemoteProtocolError",
}
# Django and SQLAlchemy raise their errors from those of the driver, so they need no entry.
_BY_PACKAGES: dict[str, dict[_Rule, str]] = {
    "builtins": {
        Failure.NOT_SENT: "ConnectionRefusedError",
        Failure.BROKEN: "ConnectionError TimeoutError",
        _of_system: "OSError",
    },
    "socket": {Failure.NOT_SENT: "gaierror"},
    "ssl": {Failure.NOT_SENT: "SSLCertVerificationError", Failure.BROKEN: "SSLError"},
    "http": {Failure.BROKEN: "IncompleteRead"},
    "urllib": {Failure.NONE: "HTTPError", _like_wrapped: "URLError"},
    "smtplib": {
        Failure.NOT_SENT: "SMTPConnectError",
        Failure.BROKEN: "SMTPServerDisconnected",
        _of_smtp: "SMTPException",
    },
    "coord": {Failure.BROKEN: "Unavailable", Failure.NONE: "StillHeld"},
    "httpx httpx2": _HTTPX,
    # httpx's own PoolTimeout is NONE, because it says nothing about the instance that was chosen.
    "httpcore httpcore2": {**_HTTPX, Failure.NOT_SENT: "ConnectError ConnectTimeout PoolTimeout"},
    "requests": {
        Failure.NOT_SENT: "ConnectTimeout",
        Failure.BROKEN: "Timeout ChunkedEncodingError",
        Failure.NONE: "ProxyError RequestException",
        _of_connection: "ConnectionError",
    },
    "urllib3": {
        Failure.NOT_SENT: "ConnectTimeoutError NewConnectionError",
        Failure.BROKEN: "ProtocolError ReadTimeoutError",
        _like_wrapped: "MaxRetryError",
    },
    "aiohttp": {
        Failure.NOT_SENT: "ClientConnectorError ConnectionTimeoutError",
        Failure.BROKEN: "ClientConnectionError ClientPayloadError",
        Failure.NONE: "ClientProxyConnectionError ClientError",
    },
    "botocore": {
        Failure.NOT_SENT: "EndpointConnectionError ConnectTimeoutError",
        Failure.BROKEN: "ConnectionClosedError ReadTimeoutError IncompleteReadError",
    },
    "anthropic openai stripe": {_of_connection: "APIConnectionError"},
    "elastic_transport": {_of_connection: "ConnectionError ConnectionTimeout"},
    "psycopg psycopg2": {Failure.NOT_SENT: "ConnectionTimeout", _of_postgresql: "OperationalError"},
    "psycopg_pool": {Failure.NOT_SENT: "PoolTimeout"},
    "asyncpg": {_of_postgresql: "PostgresConnectionError OperatorInterventionError"},
    "pymysql MySQLdb": {_of_mysql: "OperationalError"},
    "redis": {_of_redis: "ConnectionError TimeoutError"},
    "pymongo": {
        Failure.NOT_SENT: "ServerSelectionTimeoutError",
        _of_connection: "ConnectionFailure",
    },
    "paramiko": {Failure.NOT_SENT: "NoValidConnectionsError", _of_ssh: "SSHException"},
}
_RULES = {
    f"{package}.{name}": rule
    for packages, rules in _BY_PACKAGES.items()
    for package in packages.split()
    for rule, names in rules.items()
    for name in names.split()
}
_OUTAGE_NAMES = {
    *(name.partition(".")[2] for name, rule in _RULES.items() if rule is not Failure.NONE),
    *("BrokenPipeError", "ConnectionAbortedError", "ConnectionResetError"),
}
_STATUS_READERS = {
    "urllib.HTTPError": _read_at("code"),
    "urllib3.ResponseError": _read_exhausted_status,
    "urllib3.MaxRetryError": _read_exhausted_status,
    "requests.RetryError": _read_exhausted_status,
    "botocore.ClientError": _read_at("response", "ResponseMetadata", "HTTPStatusCode"),
    "elasticsearch.ApiError": _read_at("meta", "status"),
    "googleapiclient.HttpError": _read_at("resp", "status"),
    "google.GoogleAPICallError": _read_at("code"),
}
