"""`coord demo search`: search the index of `coord demo index --keep`."""

from pathlib import Path

import click
import msgspec

from coord.cli.output import print_bytes, warn_cut
from coord.demo.search import NoIndex, newest_index
from coord.demo.search import search as find
from coord.demo.words import phrases_of
from coord.process.exit_codes import ExitCode


@click.command(name="search", context_settings={"ignore_unknown_options": True})
@click.argument("place", metavar="DIR", type=click.Path(path_type=Path))
@click.argument("words", metavar="WORDS...", nargs=-1, required=True)
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    default=10,
    show_default=True,
    help="Maximum number of files.",
)
@click.option(
    "-w",
    "--write-out",
    "form",
    type=click.Choice(("simple", "json")),
    default="simple",
    show_default=True,
    help="Output format.",
)
def search(place: Path, words: tuple[str, ...], limit: int, form: str) -> int:
    """Search the demo index.

    Lists the files that contain all WORDS, using the index from `coord demo index --keep DIR`.

    For each file, prints the path and the best matching line with its number. The best file comes
    first. Case, accents and full-width forms are ignored. Words in quotes must be adjacent. The
    exit code is 1 if nothing was found. In the examples, DIR is the folder `found`.

    \b
    Example:
        coord demo search found asyncio event loop
        coord demo search found '"event loop"' -w json
    """
    query = " ".join(words)
    if not phrases_of(query):
        click.echo(
            f"coord: {query!r} contains no letters or digits: nothing to search for", err=True
        )
    try:
        hits = find(newest_index(place), query, limit + 1)
    except NoIndex as error:
        raise click.BadParameter(str(error), param_hint="DIR") from None
    is_cut = len(hits) > limit
    hits = hits[:limit]
    if form == "json":
        click.echo(msgspec.json.encode({"query": query, "hits": hits}))
    else:
        for hit in hits:
            print_bytes(f"{hit.path}:{hit.line}: {hit.text}".encode())  # independent of the locale
    warn_cut(is_cut, limit, "files")
    return ExitCode.OK if hits else ExitCode.NOT_DONE
