"""How many of coord's files a reader passes on four trips, traced through real processes.

    python -m benchmarks.trips ../last-release .

Each checkout needs its own .venv. The processes are a program, one member, a worker and its child.
Each trip is made several times; the shortest counts, because timers add calls of their own.
"""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import click

from coord.testing.local_cluster import free_base_port

# Python runs this at the start of every process. Calls are written down while the switch is on.
TRACER = r"""
import mmap, os, re, sys, threading
switch = mmap.mmap(os.open(os.environ["TRIP"] + "/switch", os.O_RDWR), 1)
calls = os.open(os.environ["TRIP"] + "/calls", os.O_WRONLY | os.O_APPEND)
ours = re.compile(re.escape(os.environ["CHECKOUT"]) + r"/(?:coord/)?(?!\.venv)(.*)").match

def trace(frame, event, _):
    if event == "call" and switch[0] and (called := ours(frame.f_code.co_filename)):
        caller = frame.f_back and ours(frame.f_back.f_code.co_filename)
        os.write(calls, f"{called[1]} {caller[1] if caller else '-'}\n".encode())

sys.setprofile(trace)
threading.setprofile(trace)
"""

SHOP = """
from coord.workers import App
app = App()

@app.job
def add(a: int, b: int) -> int:
    return a + b
"""

TRIPS = """
import datetime, json, os, subprocess, sys
from pathlib import Path
import coord, shop
from coord.testing.local_cluster import started_cluster
from sitecustomize import switch

def traced(trip):
    switch[0] = 1
    trip()
    switch[0] = 0
    calls = [line.split() for line in Path("calls").read_text().splitlines()]
    Path("calls").write_text("")
    between = sum(caller not in (called, "-") for called, caller in calls)
    return sorted({called for called, _ in calls}), between

def shortest(trip):
    return min((traced(trip) for _ in range(8)), key=lambda found: (len(found[0]), found[1]))

def fire():
    with client.watch("coord/queue/unserved/ready/", prefix=True) as ready:
        soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
        shop.app.schedule("once", soon, shop.add.options(queue="unserved").call(1, 2),
                          overlap=coord.workers.Overlap.ALLOW)
        next(iter(ready))

with started_cluster(Path.cwd(), nodes=1, base_port=int(sys.argv[1])) as cluster:
    os.environ["COORD_ENDPOINTS"] = cluster.endpoints
    with coord.connect() as client:
        found = {"put": shortest(lambda: client.put("a", "b"))}
        with client.watch("w") as watch:
            found["watch event"] = shortest(lambda: (client.put("w", "b"), next(iter(watch))))
        start = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "shop", "-c", "1"]
        with subprocess.Popen(start, stderr=subprocess.DEVNULL) as worker:
            try:
                found["job"] = shortest(lambda: shop.add.enqueue(1, 2).result(timeout_s=60))
                found["schedule"] = shortest(fire)
            finally:
                worker.terminate()
print(json.dumps(found))
"""


def trips_of(checkout: Path) -> dict[str, tuple[list[str], int]]:
    """Return for each trip the files that were entered, and the calls from one file to another."""
    with tempfile.TemporaryDirectory() as folder:
        files = {"sitecustomize.py": TRACER, "shop.py": SHOP, "switch": "\0", "calls": ""}
        for name, text in files.items():
            Path(folder, name).write_text(text)
        variables = {"TRIP": folder, "PYTHONPATH": folder, "CHECKOUT": str(checkout)}
        command = [str(checkout / ".venv/bin/python"), "-c", TRIPS, str(free_base_port(1))]
        said = subprocess.check_output(command, cwd=folder, env=os.environ | variables, timeout=300)
    trips: dict[str, tuple[list[str], int]] = json.loads(said)
    return trips


@click.command()
@click.argument(
    "checkouts", nargs=-1, required=True, type=click.Path(resolve_path=True, path_type=Path)
)
@click.option("--names", is_flag=True, help="Also name the files of workers and recipes.")
def main(checkouts: tuple[Path, ...], names: bool) -> None:
    """Print the four trips of each checkout."""
    click.echo(f"{'':24}{'files':>8}{'of workers and recipes':>24}{'calls between files':>21}")
    for checkout in checkouts:
        for trip, (files, between) in trips_of(checkout).items():
            framework = [file for file in files if file.startswith(("workers/", "recipes/"))]
            click.echo(
                f"{checkout.name:12.11}{trip:12}{len(files):8}{len(framework):24}{between:21}"
            )
            if names and framework:
                click.echo(" ".join(framework))


if __name__ == "__main__":
    main()
