"""coord: a replicated store of revisioned keys with leases, watches and transactions.

    import coord

    with coord.connect() as client:
        client.put("greeting", "hello")

This package is the public API of the blocking client. `coord.aio` has the asyncio client, and
`coord.ops` the operations and conditions of transactions.
"""

import importlib
import sys
from typing import TYPE_CHECKING

from coord.lazy_names import public_dir
from coord.old_names.import_hook import OldNamesFinder
from coord.old_names.moved import MovedModules, moved_attribute
from coord.version import VERSION as _VERSION

__version__ = _VERSION

sys.meta_path.insert(0, OldNamesFinder())
sys.meta_path.append(MovedModules())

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
        return globals()[name] if name in globals() else moved_attribute(__name__, name)

    __dir__ = public_dir(__name__)
