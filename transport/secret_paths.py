"""Decides whether an error may quote a setting that should name a file with a secret.

People often put the secret itself in such a setting. A password can look like anything, so the
value is quoted only if there is evidence that it is a path.
"""

import os
import re

HIDDEN_PATH = "(value hidden: expected the path of a file, not its content)"
_CONTENT = re.compile(r"\n|-----BEGIN|://")
_FIRST_FOLDER = re.compile(r"/*[^/]+/")
_SUFFIXES = (".conn", ".crt", ".key", ".password", ".pem", ".toml", ".txt")


def is_evidently_path(value: str) -> bool:
    """Tell whether a value exists as a file, begins with a folder, or has a usual file suffix."""
    if os.path.lexists(value):
        return True
    if _CONTENT.search(value):
        return False
    folder = _FIRST_FOLDER.match(value)
    if folder and (folder[0] == "~/" or os.path.isdir(folder[0])):
        return True
    return value.endswith(_SUFFIXES)
