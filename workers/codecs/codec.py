"""What a codec is, and how it fails."""

from collections.abc import Callable, Mapping

from coord.recipes.errors import StorageMisconfigured as StorageMisconfigured
from coord.recipes.errors import StorageUnavailable as StorageUnavailable
from coord.recipes.errors import Undecodable as Undecodable

Decode = Callable[[bytes, bytes], bytes]


class Codec:
    """Encodes the arguments and results of an application; subclass it for one of your own.

    Attributes:
        name: 1 to 100 letters, digits or any of `_ . -`. It is stored with each value, so a change
            of the encoding needs a new name.
        blocks: whether it waits for a disk or a network. Coroutines then call it in a thread.
        covers_output: whether the errors and logs of attempts are encoded too.
        sealed: whether the arguments of a call are sealed together, and the parameters of runs
            encoded. Only for a codec that encodes every value, and detects forged ones.
        required: whether workers refuse calls, signals and parameters without it; implies `sealed`.
    """

    name: str = ""
    blocks: bool = False
    covers_output: bool = False
    sealed: bool = False
    required: bool = False

    def encode(self, data: bytes, place: bytes) -> bytes | None:
        """Return the encoded bytes; None leaves this value as it is.

        Args:
            data: the value, as the codecs before this one have left it.
            place: names the job function, and which argument or the result this is.

        Raises:
            Misuse: the value is too large.
            StorageUnavailable: it may work later.
        """
        raise NotImplementedError

    def decode(self, data: bytes, place: bytes) -> bytes:
        """Return what `encode` was given.

        Raises:
            Undecodable: it never will.
            StorageUnavailable: it may work later.
        """
        raise NotImplementedError

    @property
    def decoders(self) -> Mapping[str, Decode]:
        """All names that it can decode, such as those of its earlier versions."""
        return {self.name: self.decode}

    def fingerprint(self, key: bytes) -> bytes:
        """Return what is hashed in place of a unique key; always the same for the same key."""
        return key
