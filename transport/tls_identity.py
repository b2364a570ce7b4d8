"""Identifies the other side by its verified certificate."""

import importlib
from typing import Any

lazy from cryptography import x509

SERVER_TITLE = "server"
"""The title in the subject of a certificate for a page or a gateway.

Its key usage alone would not tell it from one that a member has only for its client port.
"""


def common_name(checked: dict[str, Any]) -> str:
    """Return the common name from SSLObject.getpeercert(); empty unless there is exactly one."""
    names = _parts(checked, "commonName")
    return names[0] if len(names) == 1 else ""


def is_for_pages(checked: dict[str, Any]) -> bool:
    """Whether SSLObject.getpeercert() describes a certificate for a page or a gateway."""
    return SERVER_TITLE in _parts(checked, "title")


def _parts(checked: dict[str, Any], wanted: str) -> list[str]:
    subject = checked.get("subject", ())
    return [str(value) for part in subject for kind, value in part if kind == wanted]


def prepare() -> None:
    """Import the library for is_for_members() in advance, because that takes long."""
    importlib.import_module("cryptography.x509")


def is_for_members(certificate: bytes) -> bool:
    """Whether a certificate (DER) is a member's: one that both serves and connects."""
    try:
        extensions = x509.load_der_x509_certificate(certificate).extensions
        usages = extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound, ValueError:
        return False
    known = x509.oid.ExtendedKeyUsageOID
    return known.SERVER_AUTH in usages and known.CLIENT_AUTH in usages
