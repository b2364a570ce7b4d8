"""The settings of a node's two ports: message limits and TLS."""

from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path

import msgspec
lazy from cryptography import x509

from coord.certificates.port import PortTls
from coord.config import NodeConfig
from coord.process.clock import unix_ms
from coord.protocol.limits import (
    CLIENT_QUEUE_MESSAGES,
    ENTRY_BYTES_MAX,
    FRAME_BYTES_MAX,
    MIB,
    PEER_QUEUE_MESSAGES,
    REPLY_BYTES_MAX,
)
from coord.transport.settings import LinkSettings, TlsFiles
lazy from coord.certificates.automatic import automatic_files

PEER_LINK = LinkSettings(
    queue_messages=PEER_QUEUE_MESSAGES,
    receive_bytes_max=ENTRY_BYTES_MAX * 2,
    send_bytes_max=ENTRY_BYTES_MAX * 2,
)
CLIENT_LINK = LinkSettings(
    queue_messages=CLIENT_QUEUE_MESSAGES,
    receive_bytes_max=FRAME_BYTES_MAX,
    send_bytes_max=REPLY_BYTES_MAX + MIB,
)
_AUTOMATIC = "tls"  # in the data folder


class Links(msgspec.Struct, frozen=True):
    """The settings of both ports."""

    peer: LinkSettings
    client: LinkSettings

    def expiries(self) -> dict[tuple[str, ...], float]:
        """Return when the current files expire, in Unix seconds, by port and kind of file."""
        return {labels: _expiry(path) for labels, path in self._paths().items()}

    def files(self) -> tuple[tuple[str, int], ...]:
        """Return the same files, each once and with its expiry in Unix ms."""
        paths = dict.fromkeys(self._paths().values())
        return tuple((path, round(1000 * _expiry(path))) for path in paths)

    def _paths(self) -> dict[tuple[str, ...], str]:
        return {
            (port, kind): path
            for port, files in (("client", self.client.tls), ("peer", self.peer.tls))
            if files is not None
            for kind, path in (("certificate", files.cert_file), ("authority", files.ca_file))
            if path
        }


def links_of(config: NodeConfig) -> Links:
    """Return the settings of both ports; generate certificates if required.

    Raises:
        OSError: the certificates cannot be stored in the data folder.
    """
    peer = _files(config, config.peer_tls, "peer", config.listen_peer, config.advertise_peer)
    client = _files(
        config, config.client_tls, "client", config.listen_client, config.advertise_client
    )
    return Links(replace(PEER_LINK, tls=peer), replace(CLIENT_LINK, tls=client))


def _files(config: NodeConfig, tls: PortTls, port: str, *addresses: str) -> TlsFiles | None:
    if not tls.is_automatic:
        return tls.files()
    config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    now = datetime.fromtimestamp(unix_ms() / 1000, UTC)
    folder = config.data_dir / _AUTOMATIC
    return tls.files(automatic_files(folder, port, config.name, addresses, now))


def _expiry(path: str) -> float:
    try:
        return _earliest_end(Path(path).read_bytes())
    except OSError, ValueError:
        return 0.0  # raises the same alert: the member could not start again with this file


@lru_cache(maxsize=8)  # each status asks, and a file of authorities can have hundreds
def _earliest_end(pem: bytes) -> float:
    chain = x509.load_pem_x509_certificates(pem)
    return min(certificate.not_valid_after_utc for certificate in chain).timestamp()
