"""The message transport between processes; `base` defines its interfaces and guarantees."""

if __name__ == "transport":  # in a checkout, this would load a second copy of each module
    raise ModuleNotFoundError("No module named 'transport'; import coord.transport", name=__name__)
