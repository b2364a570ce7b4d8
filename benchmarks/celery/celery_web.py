"""`flask run`, with a thread for each request, fetches Celery results beside files and sockets.

Exit code 0: all results are right, no file or socket got a foreign byte, and no descriptor is left.
"""

import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import click

from benchmarks.celery.celery_sides import PATIENCE_S, coord_side, until_said
from coord.testing.local_cluster import free_base_port, stop


def asked(port: int, path: str) -> dict[str, int]:
    """Return an answer of the site, over a connection of its own."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", path)
        return dict(json.load(connection.getresponse()))


@click.command()
@click.option("--requests", default=20_000, show_default=True)
@click.option("--clients", default=24, show_default=True, help="Requests at the same time.")
def main(requests: int, clients: int) -> None:
    """Fetch results in the short-lived threads of a web server."""
    with tempfile.TemporaryDirectory(prefix="celery-web-") as scratch, ExitStack() as stack:
        folder, port = Path(scratch), free_base_port(1) + 11
        side, log = stack.enter_context(coord_side(folder)), folder / "programs.log"
        stack.callback(stop, side.worker("web", log, "-c", "4"))
        until_said(log, "ready.")
        flask = ["flask", "--app", "benchmarks.celery.celery_site:site", "run", "--port", str(port)]
        with log.open("ab") as output:
            server = subprocess.Popen(
                [sys.executable, "-m", *flask], env=side.environment, stdout=output, stderr=output
            )
        stack.callback(stop, server)
        until_said(log, "Running on")
        ask = partial(asked, port)
        before = ask("/descriptors")["open"]
        with ThreadPoolExecutor(clients) as threads:
            answers = list(threads.map(ask, (f"/fetch/{number}" for number in range(requests))))
        after = ask("/descriptors")["open"]
    wrong = sum(answer["result"] != number for number, answer in enumerate(answers))
    foreign_bytes = sum(answer["foreign_bytes"] for answer in answers)
    click.echo(
        f"{requests} results, {wrong} wrong; {foreign_bytes} foreign bytes in files and sockets; "
        f"{before} descriptors before, {after} after"
    )
    sys.exit(bool(wrong or foreign_bytes or after > before))


if __name__ == "__main__":
    main()
