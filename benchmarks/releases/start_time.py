"""How long `import coord` and `coord get` take in two checkouts, each with its own .venv, in turns.

python -m benchmarks.releases.start_time ../last-release .
"""

import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import click

from benchmarks.releases.compare_checkouts import FOLDER
from coord.testing.local_cluster import started_cluster

LIBRARIES = "import gc; gc.disable(); import asyncio, attrs, click, msgspec; gc.freeze()"
COMMANDS = {
    "import coord": ("python", "-c", "import coord"),
    "import coord, with its client": ("python", "-c", "from coord import connect"),
    "coord get": ("coord", "get", "greeting"),
    "only the libraries of coord get": ("python", "-c", LIBRARIES),
}


def took_ms(checkout: Path, command: tuple[str, ...], folder: str) -> float:
    """Return the time from the start of a command to its end."""
    began_s = time.perf_counter()
    program = checkout / ".venv/bin" / command[0]
    subprocess.run([program, *command[1:]], cwd=folder, check=True, capture_output=True)
    return 1000 * (time.perf_counter() - began_s)


@click.command(help=__doc__)
@click.argument("checkouts", nargs=2, type=FOLDER, metavar="OLD NEW")
@click.option("--turns", type=click.IntRange(1), default=15)
def main(checkouts: tuple[Path, Path], turns: int) -> None:
    """Print the medians."""
    with tempfile.TemporaryDirectory() as folder, started_cluster(Path(folder), nodes=1) as cluster:
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        for checkout in checkouts:
            took_ms(checkout, ("coord", "put", "greeting", "hello"), folder)
        found = [
            {
                (name, side): took_ms(checkout, command, folder)
                for name, command in COMMANDS.items()
                for side, checkout in enumerate(checkouts)
            }
            for _ in range(turns)
        ]
    for name in COMMANDS:
        old, new = (statistics.median(turn[name, side] for turn in found) for side in (0, 1))
        click.echo(f"{name:34}{old:6.0f} ms{new:6.0f} ms{new / old:6.2f}")


if __name__ == "__main__":
    main()
