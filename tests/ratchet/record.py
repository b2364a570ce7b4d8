"""Records the figures of the ratchet again, and compares figures with the recorded ones.

.venv/bin/python -m tests.ratchet.record
"""

import json
from collections import Counter

from tests.ratchet.counts import HERE, measure

RECORDED = HERE / "figures.json"
RISE_MAX = 0.02
FALL_MAX = 0.10  # a larger gain is recorded too, or it could be lost again without a failure
PARTS_SHOWN = 5


def read_figures():
    return {name: Counter(parts) for name, parts in json.loads(RECORDED.read_text()).items()}


def describe_changes(recorded, figures):
    """Return a line for each figure that has left its range, with the parts that changed most."""
    lines = []
    for name in sorted(recorded.keys() | figures.keys()):
        old = recorded.get(name, Counter())
        new = figures.get(name, Counter())
        if not (1 - FALL_MAX) * old.total() <= new.total() <= (1 + RISE_MAX) * old.total():
            changes = [
                (part, new[part] - old[part]) for part in old | new if new[part] != old[part]
            ]
            changes.sort(key=lambda change: -abs(change[1]))
            parts = ", ".join(f"{part} {change:+,}" for part, change in changes[:PARTS_SHOWN])
            verb = "rose" if new.total() > old.total() else "fell"
            lines.append(f"{name} {verb} from {old.total():,} to {new.total():,} ({parts})")
    return lines


def main():
    recorded = read_figures()
    figures, _ = measure()
    RECORDED.write_text(json.dumps(figures, indent=1, sort_keys=True) + "\n")
    for name, parts in figures.items():
        print(f"{name:40}{recorded.get(name, Counter()).total():12,}{parts.total():12,}")  # noqa: T201


if __name__ == "__main__":
    main()
