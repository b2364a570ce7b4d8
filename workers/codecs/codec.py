"""The base class of codecs."""

from collections.abc import Callable, Mapping

from coord.recipes.errors import StorageMisconfigured as StorageMisconfigured
from coord.recipes.errors import StorageUnavailable as StorageUnavailable
from coord.recipes.errors import Undecodable as Undecodable

Decode = Callable[[bytes, bytes], bytes]


class Codec:
    """Encodes an application's arguments and results. Subclass it to write a custom codec.

    Attributes:
        name: 1 to 100 letters, digits or any of `_ . -`. It is stored with each value, so a change
            of the encoding needs a new name.
        blocks: whether the codec does disk or network I/O. If so, async code calls it in a thread.
        covers_output: whether errors, logs, checkpoints and progress messages are encoded too.
        sealed: whether to authenticate all arguments of a call together, and encode run parameters.
            Set this only if the codec encodes every value and detects forged values.
        required: whether workers reject calls, signals and parameters that do not use this codec.
            Implies `sealed`. None follows the job space, if the codec is `sealed`.
    """

    name: str = ""
    blocks: bool = False
    covers_output: bool = False
    sealed: bool = False
    required: bool | None = False

    def encode(self, data: bytes, place: bytes) -> bytes | None:
        """Return the encoded bytes; None leaves this value as it is.

        Args:
            data: the value, after the preceding codecs have encoded it.
            place: names the job function, and which argument or the result this is.

        Raises:
            Misuse: the value is too large.
            StorageUnavailable: the storage cannot be reached; a later call may succeed.
        """
        raise NotImplementedError

    def decode(self, data: bytes, place: bytes) -> bytes:
        """Reverse `encode`, and return the original bytes.

        Raises:
            Undecodable: the value cannot be decoded, and retrying will not help.
            StorageUnavailable: the storage cannot be reached; a later call may succeed.
        """
        raise NotImplementedError

    @property
    def decoders(self) -> Mapping[str, Decode]:
        """All codec names that this codec can decode, including the names of earlier versions."""
        return {self.name: self.decode}

    def fingerprint(self, key: bytes) -> bytes:
        """Return the value to hash for a unique key. The same key must give the same value."""
        return key
