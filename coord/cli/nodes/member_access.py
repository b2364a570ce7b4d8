"""TLS options with which a command that starts members connects to them."""

from coord.client.config.credentials import Access
from coord.config import NodeConfig
from coord.errors import ErrorCode

NOT_LET_IN = (ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED, ErrorCode.PERMISSION_DENIED)
"""Error codes for clients without a user or a role."""


def access_to_members(config: NodeConfig) -> Access:
    """Return the arguments of coord.connect for members with this `config`.

    Without a certificate authority, any server certificate is accepted. That is safe here: the
    answer only lists the members, and these are verified on their own port.
    """
    authority = config.trusted_ca_file or config.peer_trusted_ca_file
    if not config.client_tls.is_on:
        return {}
    if config.client_tls.is_automatic or not authority:
        return {"verify": False}
    return {"cacert": authority, "cert": config.cert_file, "key": config.key_file}
