"""Describes the files of the imported application, so that a reload can tell what it has loaded."""

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress

from coord.workers.child_protocol import LoadedCode
from coord.workers.functions.own_modules import OwnModules


def describe_code(named_modules: Iterable[str]) -> LoadedCode:
    """Return the folder of the application that has these modules, and a hash of its files."""
    own_modules = OwnModules(named_modules)
    if (folder := own_modules.find_folder()) is None:
        return LoadedCode()
    fingerprint = hashlib.blake2b(digest_size=16)
    prefix = os.path.join(folder, "")
    files = {vars(module).get("__file__") for module in own_modules.list_loaded().values()}
    for file in sorted(os.path.abspath(file) for file in files if isinstance(file, str)):
        if file.startswith(prefix):
            with suppress(OSError):  # it is in an archive, or was deleted
                status = os.stat(file)
                fingerprint.update(ascii((file, status.st_size, status.st_mtime_ns)).encode())
    return LoadedCode(os.fsencode(folder.resolve()), fingerprint.digest())
