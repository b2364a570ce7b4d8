"""The console for tables and live displays, which alone may send control codes to a terminal."""

import sys
from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from coord.process.terminal import escaped, unescaped


class EscapingConsole(Console):
    """Draws with colours and cursor movements, and shows those in the content as text."""

    def __init__(self, *, stderr: bool = False, width: int | None = None) -> None:
        file = unescaped(sys.stderr if stderr else sys.stdout)
        super().__init__(file=file, highlight=False, width=width)

    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        """See rich.console.Console."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(escaped(segment.text), segment.style)
