"""The parts of the driver. Each owns some state, and only its own methods change that state."""
