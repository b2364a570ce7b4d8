"""Keeps every import path of a released version working.

`moved` has the table of all modules that have moved, `renamed` that of the objects in them.
`adapters` has the methods whose successors take other arguments.
`top_level` lets programs import `workers`, `recipes` and `transport` without `coord.` in front.
"""

from coord.old_names.top_level import SUBMODULES, stand_in

__all__ = ["SUBMODULES", "stand_in"]
