"""The index build of `coord demo` by TLS, while users are switched on under its hands."""

import asyncio
from pathlib import Path

import attrs
import pytest

import coord
from coord import aio
from coord.auth.records import Access, Permission
from coord.demo import director, processes
from coord.demo.display import make_display
from coord.demo.keys import PUBLISHED, Root
from coord.demo.summary import Summary
from coord.protocol.requests import Txn
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.transport.certificates import Authority, authority

__all__ = ["authority"]

pytestmark = pytest.mark.integration

ALL = Permission(Access.READWRITE, b"\0", b"\0")


@pytest.fixture
def nodes(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> list[processes.Node]:
    """Three members that speak TLS with clients; who asks them finds all it needs in variables."""
    files = authority.member()
    shown = ("--cert-file", files.cert_file, "--key-file", files.key_file)
    (tmp_path / "work").mkdir()
    found = [
        attrs.evolve(
            node,
            client=node.client.replace("tcp://", "tls://"),
            program=attrs.evolve(node.program, arguments=(*node.program.arguments, *shown)),
        )
        for node in processes.node_programs(3, tmp_path / "work")
    ]
    monkeypatch.setattr(director, "node_programs", lambda _count, _directory: found)
    (tmp_path / "password").write_text("anns\r\n")
    monkeypatch.setenv("COORD_CACERT", files.ca_file)
    monkeypatch.setenv("COORD_USER", "ann")
    monkeypatch.setenv("COORD_PASSWORD_FILE", str(tmp_path / "password"))
    return found


def change_users(endpoints: list[str], txn: Txn) -> None:
    with coord.connect(endpoints, timeout=60) as client:
        apply_change(client, txn)


async def switch_on_while_it_works(endpoints: list[str]) -> None:
    """Ask everybody for a log-in when the first index is there, and the second begins."""
    txn = users_on(0, *user_ops("ann", "anns", ALL))
    async with aio.connect(endpoints, timeout=60) as client:
        before = await client.get(PUBLISHED)
        since = before.kvs[0].mod_revision if before.kvs else before.revision + 1
        published = await client.watch(PUBLISHED, start_revision=since)
        assert await published.take() is not None
        await published.cancel()
    await asyncio.to_thread(change_users, endpoints, txn)


def test_the_build_is_complete_though_users_are_switched_on_and_processes_killed(
    nodes: list[processes.Node], tmp_path: Path
) -> None:
    corpus = tmp_path / "corpus"
    corpus.mkdir()
    for number in range(200):
        (corpus / f"{number}.txt").write_text(f"common word{number}\n" * 100)
    settings = director.DemoSettings(Root(str(corpus), "*"), tmp_path / "work", workers=2)

    async def run() -> Summary:
        running = director.Director(settings, display).run()
        switching = switch_on_while_it_works([node.client for node in nodes])
        summary, _ = await asyncio.gather(running, switching)
        return summary

    with make_display(False) as display:
        summary = asyncio.run(run())
    assert summary.complete, (summary.trouble, summary.checks)
