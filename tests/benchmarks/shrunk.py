"""Runs a benchmark with other values for its constants.

python -m tests.benchmarks.shrunk MODULE '{"ROUNDS": 1}' [ARGUMENT ...]
"""

import ast
import sys
from importlib import import_module


def main() -> None:
    """Set the constants, which must exist; a name with dots is one of another module."""
    _, name, constants, *arguments = sys.argv
    benchmark = import_module(name)
    for path, value in ast.literal_eval(constants).items():
        owner, _, constant = path.rpartition(".")
        module = import_module(owner or name)
        assert hasattr(module, constant), f"{module.__name__} has no {constant}"
        setattr(module, constant, value)
    sys.argv = [name, *arguments]
    sys.exit(benchmark.main())


if __name__ == "__main__":
    main()
