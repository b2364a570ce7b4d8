"""Users and roles as `client.auth` manages them, against a node that judges by them."""

import asyncio
from functools import partial
from typing import Any

import pytest

from coord.auth import scram
from coord.auth.places import PASSWORDS, SYSTEM
from coord.auth.records import Access, Permission
from coord.client import auth
from coord.client.auth import permission
from coord.errors import ErrorCode, Misuse, Refused, Unavailable
from coord.protocol import limits
from coord.protocol.requests import Range, TxnReply
from tests.coord.client.with_users import NodeClient


@pytest.fixture(autouse=True)
def quick_passwords(monkeypatch):
    monkeypatch.setattr(scram, "ITERATIONS", 1000)


def run(script: Any, user: str = "root") -> None:
    client = NodeClient(user)
    asyncio.run(script(client.auth, client))


def refused(code: ErrorCode, call: Any) -> Any:
    async def tried() -> None:
        with pytest.raises(Refused) as caught:
            await call
        assert caught.value.code is code

    return tried()


def test_users_and_roles_are_made_shown_and_changed():
    async def script(calls, client):
        await calls.add_role("reader", [permission("read", "shop/", prefix=True)])
        await calls.add_user("ann", "secret", ["reader"])
        assert [each.name for each in await calls.users()] == ["ann"]
        assert (await calls.user("ann")).roles == ("reader",)
        await calls.grant_role("ann", "root")
        await calls.grant_role("ann", "root")
        assert (await calls.user("ann")).roles == ("reader", "root")
        await calls.revoke_role("ann", "root")
        await refused(ErrorCode.ROLE_NOT_GRANTED, calls.revoke_role("ann", "root"))
        await calls.remove_role("reader")
        assert (await calls.user("ann")).roles == ()
        await calls.remove_user("ann")
        assert await calls.users() == ()
        await refused(ErrorCode.USER_NOT_FOUND, calls.user("ann"))
        await refused(ErrorCode.ROLE_NOT_FOUND, calls.role("reader"))

    run(script)


def test_a_permission_replaces_that_of_the_same_range_and_is_taken_by_it():
    async def script(calls, client):
        await calls.add_role("hers")
        await calls.grant_permission("hers", "read", "a/", prefix=True)
        await calls.grant_permission("hers", "readwrite", "a/", range_end="a0")
        await calls.grant_permission("hers", "write", "a/x")
        kept = (Permission(Access.READWRITE, b"a/", b"a0"), Permission(Access.WRITE, b"a/x"))
        assert (await calls.role("hers")).permissions == kept
        await calls.revoke_permission("hers", "a/", prefix=True)
        assert (await calls.role("hers")).permissions == kept[1:]
        again = calls.revoke_permission("hers", "a/", prefix=True)
        await refused(ErrorCode.PERMISSION_NOT_GRANTED, again)

    run(script)


def test_a_name_is_the_same_however_it_is_typed():
    async def script(calls, client):
        await calls.add_user(" Zoe\u0308 ", None)
        assert (await calls.user("Zo\u00eb")).name == "Zo\u00eb"
        await refused(ErrorCode.USER_EXISTS, calls.add_user("Zo\u00eb", None))
        for wrong in ("", "  ", "a\nb", "x" * (limits.USER_NAME_MAX + 1), None):
            with pytest.raises(Misuse, match="user name"):
                await calls.add_user(wrong, None)

    run(script)


def test_enabling_authentication_requires_a_root_login():
    async def script(calls, client):
        await refused(ErrorCode.ROOT_NOT_FOUND, calls.enable())
        await calls.add_user("root", None)
        await refused(ErrorCode.ROOT_NOT_READY, calls.enable())
        await calls.grant_role("root", "root")
        nobody = NodeClient("", client.node).auth
        await refused(ErrorCode.LOCK_OUT, nobody.enable())
        assert not (await calls.status()).enabled
        await calls.enable()
        assert (await calls.status()).enabled
        await calls.enable()
        for slip in (
            calls.revoke_role("root", "root"), calls.remove_user("root"),
            calls.remove_role("root"), calls.set_password("root", None),
        ):  # fmt: skip
            await refused(ErrorCode.LOCK_OUT, slip)
        await calls.disable()
        assert not (await calls.status()).enabled
        await calls.remove_user("root")

    run(script)


def test_somebody_without_the_role_root_sees_only_themselves():
    async def script(calls, client):
        await calls.add_role("reader", [permission("read", "a")])
        await calls.add_user("root", "pw", ["root"])
        await calls.add_user("ann", "pw", ["reader"])
        await calls.enable()
        client.node.clients.identities[b"route"] = "ann"
        assert (await calls.user("ann")).roles == ("reader",)
        assert (await calls.role("reader")).permissions == (Permission(Access.READ, b"a"),)
        assert (await calls.status()).enabled
        for denied in (
            calls.users, partial(calls.user, "root"), partial(calls.grant_role, "ann", "root"),
            calls.disable,
        ):  # fmt: skip
            with pytest.raises(Refused, match="ann needs the role root") as caught:
                await denied()
            assert caught.value.code is ErrorCode.PERMISSION_DENIED

    run(script)


def test_change_is_retried_after_a_concurrent_update():
    async def script(calls, client):
        await calls.add_user("ann", None)
        await calls.add_role("one")
        await calls.add_role("two")
        client.before_write = calls.grant_role("ann", "two")
        await calls.grant_role("ann", "one")
        assert (await calls.user("ann")).roles == ("one", "two")

    run(script)


def test_endless_concurrent_updates_raise_unavailable(monkeypatch):
    monkeypatch.setattr(auth, "TRIES_MAX", 3)

    async def script(calls, client):
        async def late(*write: Any, **read: Any) -> Any:
            return TxnReply(1, False, ()) if write else await NodeClient.txn(client, **read)

        client.txn = late
        with pytest.raises(Unavailable, match="other clients kept changing"):
            await calls.add_role("one")

    run(script)


def test_the_first_change_draws_the_secret_that_hides_who_exists():
    async def script(calls, client):
        store = client.node.node.store
        await calls.add_role("one")
        (secret,) = store.read(Range(PASSWORDS)).kvs
        assert len(secret.value) == auth.SECRET_BYTES
        await calls.add_role("two")
        assert store.read(Range(PASSWORDS)).kvs == (secret,)

    run(script)


def test_a_role_that_thousands_have_is_taken_from_all(monkeypatch):
    monkeypatch.setattr(auth, "_STRIPPED_AT_ONCE", 2)

    async def script(calls, client):
        await calls.add_role("crew")
        for at in range(5):
            await calls.add_user(f"u{at}", None, ["crew", "root"])
        await calls.remove_role("crew")
        assert {each.roles for each in await calls.users()} == {("root",)}
        await refused(ErrorCode.ROLE_NOT_FOUND, calls.role("crew"))

    run(script)


def test_users_and_roles_are_bounded(monkeypatch):
    monkeypatch.setattr(limits, "USERS_MAX", 2)

    async def script(calls, client):
        await calls.add_role("one")
        await calls.add_user("ann", None)
        for beyond in (calls.add_role("two"), calls.add_user("bob", None)):
            with pytest.raises(Misuse, match="2 users and roles; the maximum is 2"):
                await beyond

    run(script)


def test_invalid_permissions_are_rejected():
    with pytest.raises(Misuse, match="read, write, readwrite"):
        permission("execute", "k")
    with pytest.raises(Misuse, match="cluster's internal keys"):
        permission("read", SYSTEM, prefix=True)
    with pytest.raises(Misuse, match="is empty"):
        permission("read", "b", range_end="a")
    assert permission("READ", "", prefix=True) == Permission(Access.READ, b"\0", b"\0")
