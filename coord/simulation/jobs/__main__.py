"""The command for simulations: `python -m coord.simulation.jobs --seeds 500`.

`--seed N` repeats one run, with `--trace` line by line. The exit code is 1 if a rule was violated,
or if something that the simulation must cover never happened.
"""

from coord.simulation.jobs.campaign import draw, run_campaign, run_seed
from coord.simulation.jobs.workloads import PARTS
from coord.simulation.recipes.command import simulator

main = simulator(
    "coord.simulation.jobs",
    "Run jobs on whole clusters with faults chosen by a seed, and check the results.",
    PARTS,
    draw,
    run_seed,
    run_campaign,
)

if __name__ == "__main__":
    main()
