"""coord: a replicated store of revisioned keys with leases, watches and transactions.

    import coord

    with coord.connect() as client:
        client.put("greeting", "hello")

This package is the public API of the blocking client. `coord.aio` has the asyncio client, and
`coord.ops` the operations and conditions of transactions.
"""

import importlib
from typing import TYPE_CHECKING

from coord.public_names import public_dir
from coord.version import VERSION as _VERSION

__version__ = _VERSION

try:
    importlib.import_module("coord.transport")  # has no code; in a checkout, it is behind a link
except ModuleNotFoundError:
    raise ImportError(
        "coord/transport must be a symbolic link, but this copy of the source has none. Clone with "
        "`git clone -c core.symlinks=true`, or run `pip install .` and import coord from another "
        "folder"
    ) from None

if TYPE_CHECKING:
    from coord.api import *  # noqa: F403
else:
    # Members, and commands such as `coord --help`, thus start without the client and asyncio.

    def __getattr__(name: str) -> object:
        if name in ("App", "Context", "Flow", "Kit"):  # `from` would hide an AttributeError's text
            raise ImportError(f"coord has no {name}; write: from coord.workers import {name}")
        api = importlib.import_module("coord.api")
        offered = getattr(api, "__all__", ())  # not there yet while `api` imports its parts
        globals().update({each: getattr(api, each) for each in offered})
        if name == "__all__":
            return offered
        if name not in globals():
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return globals()[name]

    __dir__ = public_dir(__name__)
