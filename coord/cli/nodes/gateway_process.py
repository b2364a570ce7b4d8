"""Runs gateways as separate processes, so that they delay neither the node nor each other."""

import contextlib
import importlib.util
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping

from coord.cli.nodes.gateway_address import host_and_port, named_url, url_beside
from coord.client.config.credentials import CACERT, CERT, KEY
from coord.config import NodeConfig
from coord.errors import Misuse

MODULES = ("google", "h11", "hpack", "wsproto")
EXTRA = "the gateway needs more packages: pip install h11 hpack protobuf wsproto"

_RESTART_S = 1.0  # pause before a restart, so that a permanent fault does not cause a busy loop
_STOP_S = 5.0


@contextlib.contextmanager
def gateway_beside(
    config: NodeConfig, listen_etcd: str | None, urls: Iterable[str]
) -> Iterator[Callable[[], tuple[str, ...]]]:
    """Run a gateway alongside a node for the duration of a `with` block.

    Args:
        config: the node's configuration; the gateway uses its certificate and CA.
        listen_etcd: address of the gateway; None for no gateway.
        urls: see `coord gateway --member-url`.

    Returns:
        A function that returns the URLs for clients; none while the gateway does not serve.

    Raises:
        Misuse: a required package is not installed, the node has no certificate to share, or an
            address is invalid.
    """
    if listen_etcd is None:
        yield lambda: ()
        return
    if any(importlib.util.find_spec(name) is None for name in MODULES):
        raise Misuse(EXTRA)
    tls = config.client_tls
    address = config.advertise_client
    if tls.is_automatic:
        raise Misuse("--listen-etcd needs --cert-file and --key-file when the client port uses TLS")
    host_and_port(listen_etcd)
    own_url = dict(map(named_url, urls)).get(config.name)
    tls_files = {
        "--cert-file": (CERT, tls.cert_file),
        "--key-file": (KEY, tls.key_file),
        "--trusted-ca-file": (CACERT, tls.trusted_ca_file),
    }
    options = [
        *("--listen-etcd", listen_etcd, "--endpoints", address, "--member", address),
        *(*("--member-url", url) for url in urls),
        *(*(option, file) for option, (_, file) in tls_files.items() if file),
    ]
    with kept_running(options, environment=dict(tls_files.values())) as gateway:

        def client_urls() -> tuple[str, ...]:
            listen_address = gateway.address
            return (own_url or url_beside(config, listen_address),) if listen_address else ()

        yield client_urls


@contextlib.contextmanager
def kept_running(
    options: Iterable[str], said: bytes = b"", environment: Mapping[str, str] | None = None
) -> Iterator[KeptGateway]:
    """Run `coord gateway` for the duration of a `with` block, and restart it whenever it exits.

    Args:
        options: options of the command.
        said: ignored; the command no longer reads a key from its standard input.
        environment: additional environment variables.
    """
    gateway = KeptGateway(options, {**os.environ, **(environment or {})})
    gateway.start()
    try:
        yield gateway
    finally:
        gateway.stop()


class KeptGateway(threading.Thread):
    """Starts and restarts the gateway's process.

    The thread lives as long as the process, which dies with the thread that started it; see
    `parent_death`.
    """

    def __init__(self, options: Iterable[str], environment: Mapping[str, str]) -> None:
        super().__init__(name="coord-gateway", daemon=True)
        parent = ("--parent-pid", str(os.getpid()))
        self._command = [sys.executable, "-m", "coord.cli", "gateway", *options, *parent]
        self._environment = environment
        self._stopping = threading.Event()
        self._process: subprocess.Popen[str] | None = None
        self.address = ""
        """HOST:PORT where it serves; empty while it does not."""

    def run(self) -> None:
        """Keep the process running until `stop` is called."""
        while not self._stopping.is_set():
            self._process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                text=True,
                env=self._environment,
            )
            with self._process as process:
                assert process.stdout is not None
                for line in process.stdout:  # its address, once it serves
                    self.address = line.strip()
            self.address = ""
            self._stopping.wait(_RESTART_S)

    def stop(self) -> None:
        """End the process."""
        self._stopping.set()
        if self._process is not None:
            self._process.terminate()
        self.join(_STOP_S)
