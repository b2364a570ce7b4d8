"""Lets a lower layer call a service that a higher layer implements, without importing it.

The lower layer names the service, and describes it with a protocol. The package that contains both
layers registers the implementation, which is imported on first use.
"""

import functools
import importlib
from typing import Any, Literal

Service = Literal["locks", "django transactions", "replay"]

_modules: dict[Service, str] = {}


def register(service: Service, module: str) -> None:
    """Name the module that implements a service."""
    _modules[service] = module


@functools.cache
def load(service: Service) -> Any:
    """Return the module that implements a service."""
    return importlib.import_module(_modules[service])
