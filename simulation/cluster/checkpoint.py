"""The file in which a campaign records its outcomes, so that it can resume after an interruption.

The first line identifies the code and the kind of runs. Each further line is an outcome in JSON.
"""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from pathlib import Path

import msgspec

import coord
from coord.errors import Misuse
from simulation.cluster.campaign import Outcome


class Checkpoint:
    """Open or create the file; a last line that was cut off is dropped.

    Raises:
        Misuse: it is damaged, or not of this code and this `kind` of runs. It is left as it is.
        OSError: it cannot be read or written.
    """

    def __init__(self, path: Path, kind: str) -> None:
        self._path = path
        header = f"coord simulation: {kind} runs of code {_source_digest()}\n".encode()
        if not path.exists() or not path.stat().st_size:
            path.write_bytes(header)
        with path.open("r+b") as file:
            if file.read(len(header)) != header:
                problem = f"{path} is not a checkpoint of this code and this kind of runs"
                raise Misuse(f"{problem}; name a new file")
            *lines, torn = file.read().split(b"\n")
            try:
                outcomes = [msgspec.json.decode(line, type=Outcome) for line in lines]
            except msgspec.DecodeError as error:
                raise Misuse(f"{path} is damaged: {error}") from error
            file.truncate(file.tell() - len(torn))
        self.outcomes = {outcome.seed: outcome for outcome in outcomes}
        """Those that the file had when it was opened, by seed."""

    def record(self, outcomes: Iterable[Outcome]) -> Iterator[Outcome]:
        """Yield each outcome after appending it to the file."""
        with self._path.open("ab", buffering=0) as file:
            for outcome in outcomes:
                file.write(msgspec.json.encode(outcome) + b"\n")
                yield outcome


def _source_digest() -> str:
    """Return a hash of the source files, because a seed gives another run in other code."""
    package = Path(coord.__file__).parent
    # In a checkout, `transport` is a symbolic link, which rglob does not enter.
    folders = (package, package / "transport", Path(__file__).parents[1])
    digest = blake2b(digest_size=8)
    for path in sorted({*folder.rglob("*.py") for folder in folders}):
        digest.update(path.read_bytes())
    return digest.hexdigest()
