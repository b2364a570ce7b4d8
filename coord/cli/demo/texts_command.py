"""`coord demo texts`: writes a small corpus in many scripts."""

from pathlib import Path

import click

from coord.demo.texts import PICTURE, TEXTS


@click.command(name="texts")
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
def texts(folder: Path) -> None:
    """Write sample files for the demo to DIR.

    The files are a picture and poems in many languages.

    \b
    Example:
        coord demo texts poems
        coord demo index --corpus poems --keep found --ask 明月 --ask ΜΟΥΣΑ
    """
    folder.mkdir(parents=True, exist_ok=True)
    for text in TEXTS:
        (folder / text.name).write_bytes(text.content)
        click.echo(f"{text.name}: {text.about}")
    (folder / "dot.gif").write_bytes(PICTURE)
    click.echo("dot.gif: a picture, which the indexer skips")
