"""Creates clients from arguments and environment variables."""

import os
import random
from collections.abc import Iterable
from functools import partial
from typing import Unpack, get_args

from coord.aliases import Duration, to_ms
from coord.client.channel import new_dialer
from coord.client.client import Client
from coord.client.config.connection import unpack_connection
from coord.client.config.credentials import Access, credentials_from, tls_from
from coord.client.config.settings import (
    BLOCKED_MS_MAX,
    ReadFrom,
    Settings,
    check_blocked,
    check_timeout,
    endpoints_to_connect,
)
from coord.errors import Misuse


def connect(
    endpoints: str | Iterable[str] | None = None,
    *,
    timeout: Duration | None = None,
    read_from: ReadFrom = "any",
    max_blocked: Duration | None = None,
    use_reserve: bool = False,
    **access: Unpack[Access],
) -> Client:
    """Create a client of a cluster, for the running event loop.

    Args:
        endpoints: client addresses of some members ("tcp://host:port", "host:port", or
            "tls://host:port" for TLS), as a list or separated by commas; the client discovers the
            other members. You can instead pass one value that also contains the credentials and the
            CA certificate: a URL ("coords://USER:PASSWORD@host:port"), or the path of a connection
            file. None uses COORD_ENDPOINTS or, if that is not set, the embedded store of this
            machine, which is started if necessary.
        timeout: default timeout of requests.
        read_from: "any" uses one randomly chosen node, "leader" the leader.
        max_blocked: how long sessions survive a blocked event loop; see `Client.session`.
        use_reserve: keep writing while the cluster rejects new data for lack of memory or disk
            space. Use this only in programs that drain a backlog, such as workers. A producer would
            use up the reserve that they need.
        access: `user` and `password`, or `token`, for clusters that require a login. For tls://
            addresses, also `cacert`, `cert` and `key` (paths of PEM files) and `verify`. Defaults
            come from the URL, and then from the environment: COORD_USER, COORD_PASSWORD or
            COORD_PASSWORD_FILE, COORD_TOKEN, COORD_CACERT, COORD_CERT, COORD_KEY.

    Returns:
        A client, which connects when it is first used, awaited, or entered with `async with`.

    Raises:
        Misuse: an argument is invalid.
    """
    timeout_ms = to_ms("timeout", timeout, 10_000.0)
    blocked_ms_max = to_ms("max_blocked", max_blocked, BLOCKED_MS_MAX)
    if unknown := access.keys() - Access.__annotations__.keys():
        raise TypeError(f"connect() got an unexpected keyword argument {min(unknown)!r}")
    if read_from not in get_args(ReadFrom):
        allowed = " or ".join(get_args(ReadFrom))
        raise Misuse(f"invalid read_from {read_from!r}; allowed: {allowed}")
    check_timeout(timeout_ms)
    check_blocked(blocked_ms_max)
    endpoints, access = unpack_connection(endpoints, access, os.environ)
    return Client(
        Settings(
            endpoints=endpoints_to_connect(endpoints, os.environ),
            timeout_ms=timeout_ms,
            read_from=read_from,
            blocked_ms_max=blocked_ms_max,
            use_reserve=use_reserve,
            credentials=credentials_from(access, os.environ),
            make_dialer=partial(new_dialer, tls_from(access, os.environ)),
            draw=random.SystemRandom().randint,
        )
    )
