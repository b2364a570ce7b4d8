"""The command of the campaign: `python -m simulation.recipes --seeds 500 --jobs 2`.

`--seed N` repeats one run, and `--trace` prints each of its steps. Exit code 1 means that a
guarantee was broken, or that an event the campaign is meant to test never happened.
"""

from simulation.recipes.campaign import draw_run, parts_named, run_campaign, run_named
from simulation.recipes.command import simulator
from simulation.recipes.workloads import PARTS

main = simulator(
    "simulation.recipes",
    "Run recipes on simulated clusters with faults, and check every answer they received.",
    PARTS,
    lambda seed, names: draw_run(seed, parts_named(names)),
    run_named,
    run_campaign,
)

if __name__ == "__main__":
    main()
