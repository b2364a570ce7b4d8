"""Operating system interfaces: clock, user, parent process, forks, service manager and files."""
