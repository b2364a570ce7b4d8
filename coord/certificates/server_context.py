"""The TLS context of an asyncio server, which follows its files."""

import ssl
from collections.abc import Callable

from coord.certificates.port import PortTls
from coord.errors import Misuse
lazy from coord.transport.tls_context import TlsContext


def serving_context(tls: PortTls, on_fault: Callable[[str], None]) -> ssl.SSLContext:
    """Return a context whose new connections use the certificate's current files.

    Args:
        tls: the port's options, with a certificate.
        on_fault: called once for new files that cannot be used; the previous ones stay in use.

    Raises:
        Misuse: options are missing, or the files cannot be used.
    """
    if faults := list(tls.faults("--", {})):
        raise Misuse("; ".join(faults), code=None)
    return TlsContext(tls.files(), listens=True, on_fault=on_fault).for_server()
