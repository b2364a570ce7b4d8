"""Found by `import recipes` if there is no third-party module with that name."""

from coord.old_names import stand_in

if __name__ == "recipes":
    stand_in(__name__)
