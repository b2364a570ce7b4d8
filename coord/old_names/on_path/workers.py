"""Found by `import workers` if there is no third-party module with that name."""

from coord.old_names import stand_in

if __name__ == "workers":
    stand_in(__name__)
