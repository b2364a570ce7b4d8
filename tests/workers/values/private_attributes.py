"""Schedules whose argument has a computed password, and a search for it in type notes."""

import base64
import re
import zlib
from dataclasses import dataclass

from coord.workers import NoRetry, Pipeline, Stage, listed

PASSWORD = "correct horse"


@dataclass
class Login:
    user: str

    def __post_init__(self):
        self.password = ""


def schedule_logins(app):
    """Declare the schedules "job" and "line"; return the passwords that their jobs will get."""
    seen = []

    @app.job
    def log_in(login: Login) -> None:
        seen.append(login.password)
        raise NoRetry("a dead job keeps its headers")

    for password in (f"old {PASSWORD}", PASSWORD):  # the change is in the history
        login = Login("ann")
        login.password = password
        call = log_in.call(login)
        app.schedule("job", "0 * * * *", call)
        app.schedule("line", "0 * * * *", Pipeline("line", (Stage("only", listed(call)),)))
    return seen


def has_password(text):
    """Tell whether a text has the password, also within a type note."""
    forms = [text.encode()]
    for kind, note in re.findall(r"\b([mz])((?:[A-Za-z0-9+/]{4}){10,})", text):
        packed = base64.b64decode(note)
        is_compressed = kind == "z" and packed.startswith(b"x\x9c")
        forms.append(zlib.decompressobj().decompress(packed) if is_compressed else packed)
    return any(PASSWORD.encode() in form for form in forms)
