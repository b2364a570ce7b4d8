"""The methods of all services, for gRPC and JSON requests."""

import re
from collections.abc import Callable, Mapping
from typing import Any

import attrs

from coord.gateway.messages import SERVICES, Method, methods_of
from coord.gateway.rpc.auth import Auth
from coord.gateway.rpc.cluster import Cluster
from coord.gateway.rpc.election import Election
from coord.gateway.rpc.health import Health
from coord.gateway.rpc.kv import KV
from coord.gateway.rpc.lease import Lease
from coord.gateway.rpc.lock import Lock
from coord.gateway.rpc.maintenance import Maintenance
from coord.gateway.rpc.watch import Watch


@attrs.frozen
class Call:
    """One method of a service and its implementation."""

    method: Method
    serve: Callable[..., Any]
    """Takes the request, or an iterator of lists of requests that came together, and the caller.
    Returns an awaitable of the response, or an async iterator of responses."""
    has_no_end: bool = False
    """Whether it may wait for others for any time, or follows them until its client leaves."""
    is_log_in: bool = False
    """Whether it ignores a token: clients that ask for a new one still send the expired one."""
    serve_batch: Callable[..., Any] | None = None
    """For a stream that only answers each request: takes a list of them and the caller, and
    returns an awaitable of their responses. Such a stream needs no task while it is idle."""


_WITHOUT_END = {"Watch", "LeaseKeepAlive", "Lock", "Campaign", "Observe"}


def calls(urls: Mapping[str, str], own_url: str) -> dict[str, dict[str, Call]]:
    """Return all methods, by service and name.

    Args:
        urls: see Cluster.
        own_url: likewise.
    """
    lease = Lease()
    served = {
        "KV": KV(),
        "Watch": Watch(),
        "Lease": lease,
        "Cluster": Cluster(urls, own_url),
        "Maintenance": Maintenance(),
        "Auth": Auth(),
        "Lock": Lock(),
        "Election": Election(),
        "Health": Health(),
    }
    calls_by_service: dict[str, dict[str, Call]] = {}
    for service in SERVICES:
        server = served.get(service.rpartition(".")[2])
        if server is not None:
            calls_by_service[service] = {
                method.name: Call(
                    method,
                    getattr(server, _python_name(method.name)),
                    has_no_end=method.name in _WITHOUT_END,
                    is_log_in=method.name == "Authenticate",
                    serve_batch=lease.renew if method.name == "LeaseKeepAlive" else None,
                )
                for method in methods_of(service)
            }
    return calls_by_service


def _python_name(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower()
