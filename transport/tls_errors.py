"""Messages for TLS errors that say how to fix them."""

import re
lazy import ssl

_NOT_SIGNED = "its certificate is not signed by a trusted certificate authority"
_NOT_ACCEPTED = {
    10: "its certificate has expired",
    18: _NOT_SIGNED,
    19: _NOT_SIGNED,
    20: _NOT_SIGNED,
    21: _NOT_SIGNED,
    26: "its certificate is for another purpose (extended key usage)",
}
"""By OpenSSL's X509_V_ERR number."""

_REASONS = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has sent no certificate",
    "UNSUPPORTED_PROTOCOL": "the two sides have no TLS version in common",
}
"""By OpenSSL's error name."""

_ALERTS = {
    "CERTIFICATE_REQUIRED": "it requires a certificate, and this side has none",
    "UNKNOWN_CA": "it does not trust the certificate authority that signed this side's certificate",
    "CERTIFICATE_EXPIRED": "this side's certificate has expired",
    "UNSUPPORTED_CERTIFICATE": "this side's certificate is for another purpose",
    "BAD_CERTIFICATE": "it does not accept this side's certificate",
    "PROTOCOL_VERSION": "the two sides have no TLS version in common",
}
"""Messages for alerts of the other side, by the end of OpenSSL's names."""

WITHDRAWN = "a certificate authority is no longer trusted, so the handshake must be repeated"


class StreamFault(OSError):
    """The stream has failed; the text is the reason."""


def fault_of(error: ssl.SSLError) -> str:
    """Return a message for the end of a connection."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _NOT_ACCEPTED.get(error.verify_code, f"its certificate: {error.verify_message}")
    # For a reason that is newer than Python's table, only the text has it: "[SSL] why (_ssl.c:1)".
    reason = error.reason or re.sub(r"^\[\w+\] | \(_ssl\.c:\d+\)$", "", str(error))
    if reason in _REASONS:
        return _REASONS[reason]
    for name, words in _ALERTS.items():
        if reason.endswith(f"ALERT_{name}"):
            return words
    return f"TLS failed: {reason.replace('_', ' ').lower()}"
