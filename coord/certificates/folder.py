"""A folder with certificates, NAME.crt, and private keys, NAME.key.

Files are replaced atomically, and keys are readable only by their owner from the beginning.
"""

from collections.abc import Iterator
from pathlib import Path

from coord.certificates.issuer import Pair
from coord.errors import Misuse
from coord.process.atomic_files import atomic_file

AUTHORITY = "ca"
"""Base name of the authority's two files."""
_BYTES_MAX = 1024 * 1024


class CertificateFolder:
    """The certificates of one site, by name."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def certificate_file(self, name: str) -> Path:
        """Return where a certificate is."""
        return self.path / f"{name}.crt"

    def key_file(self, name: str) -> Path:
        """Return where a private key is."""
        return self.path / f"{name}.key"

    def names(self) -> Iterator[str]:
        """Return what is here: the authority first, then the others in order."""
        names = sorted(file.stem for file in self.path.glob("*.crt"))
        yield from sorted(names, key=lambda name: name != AUTHORITY)

    def read(self, name: str) -> Pair:
        """Return a certificate with its key.

        Raises:
            Misuse: one of the files cannot be read; names it.
        """
        return Pair(read_pem(self.certificate_file(name)), read_pem(self.key_file(name)))

    def add(self, name: str, pair: Pair, *, replace: bool = False) -> None:
        """Store a new certificate and its key; create the folder, accessible only to this user.

        Raises:
            Misuse: the name is in use and may not be replaced; nothing was changed.
            OSError: the folder cannot be written to.
        """
        check_name(name)
        taken = [
            path for path in (self.key_file(name), self.certificate_file(name)) if path.exists()
        ]
        if taken and not replace:
            raise Misuse(f"{taken[0]} already exists; --force replaces it")
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        _write(self.key_file(name), pair.key, 0o600)
        _write(self.certificate_file(name), pair.certificate, 0o644)

    def replace_certificate(self, name: str, certificate: bytes) -> None:
        """Replace a certificate by a renewed one for the same key, atomically."""
        _write(self.certificate_file(name), certificate, 0o644)


def read_pem(path: Path) -> bytes:
    """Return a small file.

    Raises:
        Misuse: it cannot be read, or is no such file; names it.
    """
    try:
        with path.open("rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise Misuse(f"{path}: {error.strerror}") from None
    if len(data) > _BYTES_MAX:
        raise Misuse(f"{path}: too large for a certificate or key")
    return data


def check_name(name: str) -> None:
    """Refuse what cannot be a file's name.

    Raises:
        Misuse: it cannot.
    """
    if not name or name.startswith((".", "-")) or "/" in name or not name.isprintable():
        raise Misuse(
            f"name {name!r} is used for files, so it must not contain '/' or control "
            "characters, or start with '.' or '-'"
        )


def _write(path: Path, data: bytes, mode: int) -> None:
    """Write a file atomically, with its permissions set from the beginning."""
    with atomic_file(path, mode) as file:
        file.write(data)
