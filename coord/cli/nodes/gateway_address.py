"""Parses the gateway's address options, and derives its URL for etcd clients."""

from coord.config import NodeConfig
from coord.errors import Misuse
from coord.transport.addresses import listening_host

_WILDCARDS = ("0.0.0.0", "[::]")


def host_and_port(address: str, option: str = "--listen-etcd") -> str:
    """Return HOST:PORT; the address may begin with a scheme, as in etcd's options.

    Raises:
        Misuse: it is no such address.
    """
    bare_address = (
        address.strip()
        .removeprefix("http://")
        .removeprefix("https://")
        .removeprefix("tcp://")
        .rstrip("/")
    )
    host, _, port = bare_address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise Misuse(f"invalid {option} {address!r}; expected HOST:PORT, such as 127.0.0.1:2379")
    host = listening_host(host)
    return f"[::]:{port}" if host == "::" else f"{host}:{port}"


def named_url(text: str) -> tuple[str, str]:
    """Return the member and the address in a --member-url.

    Raises:
        Misuse: it is not NAME=URL.
    """
    name, separator, url = text.partition("=")
    if not separator or "://" not in url:
        raise Misuse(
            f"invalid --member-url {text!r}; expected NAME=URL, such as n1=http://127.0.0.1:2379"
        )
    return name, url


def url_beside(config: NodeConfig, listening: str) -> str:
    """Return the URL of a gateway that runs alongside a node.

    A gateway that listens on all addresses gets the host name that the node advertises.

    Args:
        config: the node's configuration.
        listening: HOST:PORT where the gateway listens.
    """
    host, _, port = listening.rpartition(":")
    scheme, _, node_address = config.advertise_client.partition("://")
    if host in _WILDCARDS and scheme != "ipc":
        host = node_address.rpartition(":")[0]
    return f"{'https' if config.client_tls.is_on else 'http'}://{host}:{port}"
