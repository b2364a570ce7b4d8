"""Edit random durable functions between replays; exit with 1 if one differs from the model."""

import argparse
import logging
import sys
from collections import Counter, defaultdict

from simulation.edits.campaign import OUTCOMES, play, shrink
from simulation.edits.patches.campaign import play_patches
from simulation.edits.programs import draw_case
from simulation.edits.source import function_source
from simulation.seeds import SECONDS_HELP, seeds_for


def main() -> int:
    """Print each wrong case in its smallest form, and the outcomes for each kind of edit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=2000, help="the number of cases")
    parser.add_argument("--seconds", type=float, default=0, help=SECONDS_HELP)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--part", choices=("edits", "patches"), help="only this half of each seed")
    options = parser.parse_args()
    logging.disable()
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for seed in seeds_for(options.first, options.seeds, options.seconds):
        if options.part != "edits":
            result = play_patches(seed)
            counts["patches"][result.outcome] += 1
            if result.outcome == "wrong":
                _write(f"seed {seed} FAILED (patches): {result.reason}\n")
        if options.part == "patches":
            continue
        case = draw_case(seed)
        outcome = play(case).outcome
        counts[case.edit][outcome] += 1
        if outcome == "wrong":
            case = shrink(case)
            _write(f"seed {seed} FAILED ({case.edit}): {play(case).reason}")
            _write(f"signals {case.signals}, cancel at {case.cancel_hour}, crashes {case.crashes}")
            _write(
                function_source(case.releases[0], case.is_async), f"\nfrom run {case.deploy_run}:"
            )
            _write(function_source(case.releases[1], case.is_async), "\n")
    _write(f"{'edit':14}", *(f"{outcome:>16}" for outcome in OUTCOMES))
    for edit, row in counts.items():
        _write(
            f"{edit:14}",
            *(f"{row[outcome]:9}{row[outcome] / row.total():7.1%}" for outcome in OUTCOMES),
        )
    return int(any(row["wrong"] for row in counts.values()))


def _write(*words: str) -> None:
    sys.stdout.write(" ".join(words) + "\n")


if __name__ == "__main__":
    sys.exit(main())
