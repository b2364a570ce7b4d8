"""Gates, which block work until a condition is met."""
