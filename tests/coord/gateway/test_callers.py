"""Log-ins at a gateway: shared while they are checked, closed when idle, ended when they expire."""

import asyncio
import time
from types import SimpleNamespace
from typing import Any, cast

import pytest

from coord.aio import Client
from coord.auth import tokens
from coord.errors import ErrorCode, Refused
from coord.gateway import callers
from coord.gateway.callers import Callers
from coord.gateway.faults import Code, Fault
from coord.gateway.member import Member

_TTL_MS = 3_600_000


class FakeClient:
    """A client that the cluster lets in, unless its password or token is wrong."""

    def __init__(self, user: str = "", password: str = "", token: str = "") -> None:
        self.user = tokens.parse(token).user if token else user
        self.password = password
        self.is_closed = False
        self.is_old = False

    async def get(self, key: bytes, **options: object) -> None:
        """Succeed, after a while."""
        await asyncio.sleep(0)
        if self.password == "wrong":
            raise Refused("refused", ErrorCode.LOG_IN_FAILED)

    async def status(self, endpoint: str | None = None) -> SimpleNamespace:
        return SimpleNamespace(cluster=1, node=1, term=1, revision=1, cluster_time_ms=0)

    async def token(self, *, ttl: float) -> str:
        if self.is_old:
            raise Refused("too old", ErrorCode.NOT_SUPPORTED)
        return tokens.issue(self.user, self.password.encode(), _TTL_MS).text

    async def close(self) -> None:
        self.is_closed = True


class Gateway:
    """The callers of a gateway, and the clients that it has made."""

    def __init__(self, is_old: bool = False) -> None:
        self.made: list[FakeClient] = []

        def connect(**log_in: Any) -> Client:
            self.made.append(FakeClient(**log_in))
            self.made[-1].is_old = is_old
            return cast(Client, self.made[-1])

        nobody = cast(Client, FakeClient())
        self.callers = Callers(nobody, Member(nobody, None), connect)

    def of(self, user: str) -> list[FakeClient]:
        """Return the clients of a user."""
        return [client for client in self.made if client.user == user]


async def _code(gateway: Gateway, token: str) -> Code:
    with pytest.raises(Fault) as found:
        await gateway.callers.find(token)
    return found.value.code


def test_an_idle_user_is_logged_out_but_not_while_a_stream_is_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(callers, "IDLE_S", -1.0)  # everybody is idle at once

    async def use() -> None:
        gateway = Gateway()
        users = gateway.callers
        ann = await users.find(await users.log_in("ann", "pw"))
        async with ann.streaming(needs_leader=False):
            await users.log_in("bob", "pw")
            await users.log_in("eve", "pw")
            await asyncio.sleep(0)
            assert gateway.of("bob")[0].is_closed
            assert not gateway.of("ann")[0].is_closed
        await users.log_in("bob", "pw")
        await asyncio.sleep(0)
        assert gateway.of("ann")[0].is_closed
        await users.close()

    asyncio.run(use())


def test_a_token_of_another_gateway_lets_its_user_in_by_one_client() -> None:
    async def use() -> None:
        first, second = Gateway(), Gateway()
        token = await first.callers.log_in("ann", "pw")
        found = await asyncio.gather(*(second.callers.find(token) for _ in range(20)))
        assert len(set(map(id, found))) == len(second.made) == 1
        assert found[0].client.user == "ann"
        # The same user with the password gets the same token, and streams under way go on.
        assert await second.callers.log_in("ann", "pw") == token
        assert [client.is_closed for client in second.made] == [False, True]
        await first.callers.close()
        await second.callers.close()
        assert all(client.is_closed for client in first.made + second.made)

    asyncio.run(use())


def test_many_who_log_in_at_once_as_one_user_wait_for_one_check() -> None:
    async def use() -> None:
        gateway = Gateway()
        found = await asyncio.gather(*(gateway.callers.log_in("ann", "pw") for _ in range(50)))
        assert len(set(found)) == len(gateway.made) == 1
        refused = await asyncio.gather(
            *(gateway.callers.log_in("ann", "wrong") for _ in range(50)), return_exceptions=True
        )
        assert all(isinstance(each, Fault) for each in refused)
        assert len(gateway.made) == 2
        await gateway.callers.close()

    asyncio.run(use())


def test_thousands_of_users_may_log_in_at_once() -> None:
    async def use() -> None:
        users = Gateway().callers
        found = await asyncio.gather(*(users.log_in(f"user-{n}", "pw") for n in range(2000)))
        assert len(set(found)) == 2000
        await users.close()

    asyncio.run(use())


def test_an_expired_or_made_up_token_is_refused_so_that_clients_log_in_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def use() -> None:
        gateway = Gateway()
        token = await gateway.callers.log_in("ann", "pw")
        assert await _code(gateway, "made-up") is Code.UNAUTHENTICATED
        now_s = time.monotonic()
        with monkeypatch.context() as patched:
            patched.setattr(time, "monotonic", lambda: now_s + _TTL_MS / 1000 + 1)
            assert await _code(gateway, token) is Code.UNAUTHENTICATED
        await asyncio.sleep(0)
        assert not gateway.of("ann")[0].is_closed, "its streams go on"
        await gateway.callers.close()

    asyncio.run(use())


def test_login_is_valid_only_at_its_own_gateway_with_an_old_member() -> None:
    async def use() -> None:
        gateway, other = Gateway(is_old=True), Gateway(is_old=True)
        token = await gateway.callers.log_in("ann", "pw")
        assert (await gateway.callers.find(token)).client.user == "ann"
        assert await _code(other, token) is Code.UNAUTHENTICATED
        await gateway.callers.close()

    asyncio.run(use())
