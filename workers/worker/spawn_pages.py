"""Keeps the pages of a fan-out from when the child sends them until the parent has ended."""

import weakref
lazy import tempfile

MEMORY_BYTES_MAX = 16 * 1024 * 1024  # more is moved to a temporary file that has no name


class SpawnPages:
    """The pages of one attempt. They are freed with this object.

    Attributes:
        error: why a page could not be kept; "" if all were.
    """

    def __init__(self) -> None:
        self.error = ""
        self._file = tempfile.SpooledTemporaryFile(MEMORY_BYTES_MAX)  # noqa: SIM115 - see below
        self._offsets = [0]
        weakref.finalize(self, self._file.close)

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def __getitem__(self, number: int) -> bytes:
        self._file.seek(self._offsets[number])
        return self._file.read(self._offsets[number + 1] - self._offsets[number])

    @property
    def size_bytes(self) -> int:
        """The memory that the pages may take."""
        return min(self._offsets[-1], MEMORY_BYTES_MAX)

    def add(self, page: bytes) -> None:
        """Append a page, or set `error`."""
        if self.error:
            return
        try:
            self._file.write(page)
            self._file.flush()
        except OSError as error:
            self.error = f"the worker cannot keep the spawned jobs in a temporary file: {error}"
        self._offsets.append(self._offsets[-1] + len(page))
