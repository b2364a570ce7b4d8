"""Prints the measures of all cells, for a range of seeds: `python -m PACKAGE FIRST LAST [WORD...]`.

It also runs against an earlier release, if that comes first on the path.
"""

import logging
import sys

import click
import structlog
from attrs import astuple, fields_dict

from tests.models.children.scenarios import CELLS, Scenario
from tests.models.children.world import Measures, World

structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
first_seed, last_seed, *words = sys.argv[1:]
click.echo(" ".join(["kind hook fault seed", *fields_dict(Measures)]))
for seed in range(int(first_seed), int(last_seed) + 1):
    for cell in CELLS:
        if set(words) <= set(cell):
            scenario = Scenario.draw(*cell, seed)
            click.echo(" ".join([scenario.name, *map(str, astuple(World(scenario).run()))]))
