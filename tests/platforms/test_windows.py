"""The client under the mask of Windows, where it uses pyzmq."""

import pytest

pytestmark = pytest.mark.integration


def test_keys_watches_locks_and_jobs(windows, cluster):
    script = """
import sys, coord
from coord.recipes.blocking import Lock
from coord.workers import App

app = App()

@app.job
def double(number: int) -> int: ...

with coord.connect() as client, client.watch("greeting") as watch:
    client.put("greeting", "hello")
    print(next(iter(watch)).events[0].kv.value.decode())
    with client.session() as session, Lock(client, "door").acquire(session):
        print(double.enqueue(21).status().state.value, "zmq" in sys.modules)
"""
    assert windows.run("-c", script, COORD_ENDPOINTS=cluster.endpoints) == "hello\nready True\n"


def test_the_commands_of_clients(windows, cluster):
    windows.environment["COORD_ENDPOINTS"] = cluster.endpoints
    assert windows.run("-m", "coord.cli", "put", "a", "b") == "OK\n"
    assert windows.run("-m", "coord.cli", "get", "a") == "a\nb\n"
    assert "n1" in windows.run("-m", "coord.cli", "status")


def test_the_commands_of_jobs(windows, cluster):
    windows.environment["COORD_ENDPOINTS"] = cluster.endpoints
    windows.run("-m", "coord.cli", "job", "submit", "send", "to=ann")
    assert "send" in windows.run("-m", "coord.cli", "job", "list", "default")


def test_every_command_can_be_loaded(windows):
    script = """
from coord.cli.main import main
for name in main.list_commands(None):
    main.get_command(None, name)
"""
    windows.run("-c", script)


def test_ctrl_c_cancels_a_command(windows):
    script = """
import asyncio, signal, sys
from coord.cli.recipes.connection import until_signalled

async def work():
    signal.raise_signal(signal.SIGINT)
    await asyncio.Event().wait()

sys.exit(asyncio.run(until_signalled(work())))
"""
    windows.run("-c", script, code=130)


@pytest.mark.parametrize("words", ["lock door", "elect chief ann"])
def test_commands_that_need_signals_say_so(windows, words):
    assert "Linux or macOS" in windows.run("-m", "coord.cli", *words.split(), code=2)


def test_there_is_no_embedded_store(windows):
    assert "specify a cluster" in windows.run("-m", "coord.cli", "get", "a", code=2)


def test_a_loop_that_cannot_wait_for_sockets_is_named(windows):
    script = """
import asyncio, coord

async def main():
    await coord.aio.connect("tcp://127.0.0.1:1")

asyncio.run(main())
"""
    assert "loop_factory=asyncio.SelectorEventLoop" in windows.run("-c", script, code=1)
