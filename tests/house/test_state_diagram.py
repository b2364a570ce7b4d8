"""The diagram of job states is drawn from the table of transitions, by `make api`."""

import re
from pathlib import Path

from coord.workers.jobs.states import TRANSITIONS, Transition

PAGE = Path(__file__).resolve().parents[2] / "docs" / "jobs" / "README.md"
LEFT_OUT = {Transition.CANCEL, Transition.EXPIRE, Transition.REPLAY}  # too many arrows to read


def _page_with_diagram() -> str:
    arrows: dict[str, list[str]] = {}
    for (state, transition), targets in TRANSITIONS.items():
        for target in targets:
            if transition not in LEFT_OUT:
                arrows.setdefault(f"{state.label} --> {target.label}", []).append(transition.value)
    lines = "".join(f"    {arrow}: {', '.join(names)}\n" for arrow, names in arrows.items())
    before, after = re.split(r"```mermaid\n[^`]*```", PAGE.read_text())
    return f"{before}```mermaid\nstateDiagram-v2\n{lines}```{after}"


def write_diagram() -> None:
    PAGE.write_text(_page_with_diagram())


def test_the_diagram_shows_the_transitions_of_the_code() -> None:
    assert PAGE.read_text() == _page_with_diagram(), "run `make api`"
