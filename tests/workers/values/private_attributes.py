"""Schedules whose argument has an excluded password, and a search for it in type notes."""

import base64
import re
import zlib

import pydantic

from coord.workers import NoRetry, Pipeline, Stage, listed

PASSWORD = "correct horse"


class Login(pydantic.BaseModel):
    user: str
    password: str = pydantic.Field("", exclude=True)


def schedule_logins(app):
    """Declare the schedules "job" and "line"; return the passwords that their jobs will get."""
    seen = []

    @app.job
    def log_in(login: Login) -> None:
        seen.append(login.password)
        raise NoRetry("a dead job keeps its headers")

    for password in (f"old {PASSWORD}", PASSWORD):  # the change is in the history
        call = log_in.call(Login(user="ann", password=password))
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
