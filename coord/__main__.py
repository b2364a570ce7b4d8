"""Run the `coord` command with `python -m coord`."""

from coord.cli.main import main

if __name__ == "__main__":
    main(prog_name="coord")
