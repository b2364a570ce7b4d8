"""Gives the passwords that `coord server set-up` generated before 0.8.0 the cheap hash.

These passwords have no prefix that marks them as generated. One counts as generated only if the
cluster shows that nobody has changed its user since the setup created it.
"""

import re

import click
from msgspec.structs import replace

import coord
from coord.auth import scram
from coord.auth.changes import change
from coord.auth.places import STAMP, TOKENS, password_key, user_key
from coord.auth.records import named_tokens, stamps, users
from coord.cli.security.auth_set_up import logs_in
from coord.cli.security.server_passwords import NOW, PREFIX, READER, ServerPasswords
from coord.client.auth import TRIES_MAX, kept_password, new_edition
from coord.client.passwords import RandomPassword, iterations_for
from coord.errors import NotDone
from coord.protocol.requests import Put, StatusReply

_OLD_FORMAT = re.compile(r"(?=.*[a-z])(?=.*[A-Z])[A-Za-z0-9_-]{32}")
_CONVERTED = PREFIX + b"fast/"


def convert_passwords(server: ServerPasswords) -> None:
    """Convert the generated passwords of a server, and print what was done for each user.

    The passwords and named tokens stay valid, and connected clients log in again by themselves.
    After an error, the call can be repeated.
    """
    passwords = server.machine.passwords()
    unmarked = {
        user: password
        for user, password in passwords.items()
        if iterations_for(password) > scram.ITERATIONS_MIN
    }
    if not unmarked:
        return
    if server.is_usable:
        unmarked[READER] = server.reader_password
    with server.connect("root", passwords["root"]) as root:
        if not any(isinstance(answer, StatusReply) for answer in root.statuses().values()):
            click.echo(
                "note: to speed up logins, run this command again while the member is running",
                err=True,
            )
            return
        for user, password in unmarked.items():
            if not any(_try_to_convert(root, server, user, password) for _ in range(TRIES_MAX)):
                raise NotDone(f"the password of {user} was not converted: users kept changing")


def _try_to_convert(root: coord.Client, server: ServerPasswords, user: str, password: str) -> bool:
    """Return False if users or roles have changed concurrently."""
    stamp = root.get(STAMP).kvs
    record = root.get(user_key(user)).kvs
    if not (stamp and record):
        return True
    before = users.decode(record[0].value)
    marker = _CONVERTED + user.encode()
    if any(kv.value == b"%d" % before.edition for kv in root.get(marker).kvs):
        return True
    is_original = record[0].version == 1 and not root.get(NOW + user.encode()).kvs
    if user != READER and not (is_original and _OLD_FORMAT.fullmatch(password)):
        click.echo(
            f"note: the login of {user} was not converted, because a person may have chosen its "
            f"password. For a fast login, replace it: coord user passwd {user} --generate",
            err=True,
        )
        return True
    if not logs_in(server.connect, user, password):
        return True  # an outdated file must not bring an old password back
    # Clients must log in again, or they would derive their temporary tokens from the old hash.
    edition = new_edition()
    root.put(marker, b"%d" % edition)
    edits = [
        Put(password_key(user), kept_password(RandomPassword(password))),
        Put(user_key(user), users.encode(replace(before, edition=edition))),
    ]
    for kv in root.get(TOKENS, prefix=True).kvs:
        token = named_tokens.decode(kv.value)
        if token.user == user and token.edition == before.edition:
            edits.append(Put(kv.key, named_tokens.encode(replace(token, edition=edition))))
    request = change(stamp[0].mod_revision, stamps.decode(stamp[0].value), *edits)
    is_converted = root.txn(request.compare, request.success).succeeded
    if is_converted:
        click.echo(f"{user} now has a fast login, with the same password")
    return is_converted
