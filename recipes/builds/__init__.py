"""The parts of the elected build; `coord.recipes.build` is its entrance."""
