"""What a process takes from its system: clock, user, parent, forks, standard error and files."""
