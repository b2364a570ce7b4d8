"""The command for simulations: `python -m simulation.jobs --seeds 500`.

`--seed N` repeats one run, with `--trace` line by line. The exit code is 1 if a rule was violated,
or if something that the simulation must cover never happened.
"""

from simulation.jobs.campaign import draw, run_campaign, run_seed
from simulation.jobs.workloads import PARTS
from simulation.recipes.command import simulator

main = simulator(
    "simulation.jobs",
    "Run jobs on whole clusters with faults chosen by a seed, and check the results.",
    PARTS,
    draw,
    run_seed,
    run_campaign,
)

if __name__ == "__main__":
    main()
