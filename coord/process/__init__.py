"""What a process takes from its system: clock, user, parent, forks, service manager and files."""
