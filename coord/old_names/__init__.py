"""Keeps every import path of a released version working.

`moved` lists moved modules, and `renamed` the renamed objects that `import_hook` adds to modules.
`older_forms` lists the public names that have better replacements. `adapters` implements old
methods whose replacements take different arguments. `top_level` lets programs import `workers`,
`recipes` and `transport` without the `coord.` prefix.
"""

from coord.old_names.top_level import SUBMODULES, stand_in

__all__ = ["SUBMODULES", "stand_in"]
