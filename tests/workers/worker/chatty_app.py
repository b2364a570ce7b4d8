"""Jobs with long logs or large values."""

# ruff: noqa: T201

import itertools
import logging
import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from coord.workers import App, Context, Encryption, Flow, Snooze

app = App()
secret_app = App(codecs=[Encryption({1: bytes(range(32))}, required=False)])

own_logger = logging.getLogger("shop")
own_handler = logging.StreamHandler()
own_handler.setLevel(logging.WARNING)
if __name__ == "chatty_app":  # in a child, not in the process of the tests
    own_logger.addHandler(own_handler)


def lines(count: int, label: object = 1) -> str:
    return "".join(f"{label}: línea {number:6} {'é' * 30}\n" for number in range(count))


def say(count: int, label: object = 1) -> None:
    for line in lines(count, label).splitlines():
        print(line)


@app.job
def talk(ctx: Context, count: int, failures: int = 0) -> None:
    say(count, ctx.attempt)
    if ctx.attempt <= failures:
        raise ValueError("try again")


@app.job
async def talk_async(count: int) -> None:
    print(lines(count), end="")


@app.job
def talk_in_program(count: int) -> None:
    subprocess.run(["cat"], input=lines(count).encode(), check=True)


@app.job
def talk_after_fork(count: int) -> None:
    if not (pid := os.fork()):
        say(2 * count, "fork")
        os._exit(0)
    os.waitpid(pid, 0)
    say(count)


@secret_app.job
def talk_secretly(count: int) -> None:
    say(count)


@app.job
def talk_and_wait(pipe: str) -> None:
    say(2_000)
    if Path(pipe).read_text() == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    say(2_000, 2)


@app.job
def talk_until_stopped() -> None:
    for _ in range(100_000):
        sys.stdout.write("x" * 20_000)


@app.job
def talk_and_snooze(count: int) -> None:
    say(count)
    raise Snooze("1h")


@dataclass
class Item:
    count: int


@app.batch(Item, size=3, wait="10s")
def talk_in_batch(items: list[Item]) -> None:
    say(items[0].count)


@app.batch(Item, size=257, wait="1m")
def talk_in_large_batch(items: list[Item]) -> None:
    say(items[0].count)


@app.job
def talk_durably(flow: Flow) -> None:
    say(1_000, "before")
    flow.wait("go")
    flow.step(say, 1_000, "after")


@app.job
def use_own_handler() -> None:
    logging.getLogger("shop.cart").warning("printed by its handler")
    logging.getLogger("shop.cart").info("below the level of its handler")


@app.job
def use_sampling_handler() -> None:
    numbers = itertools.count()
    handler = logging.StreamHandler()
    handler.addFilter(lambda _: next(numbers) % 2 == 1)
    logger = logging.getLogger("sampled")
    logger.addHandler(handler)
    logger.warning("first")
    logger.warning("second")


@app.job
def make(size_bytes: int, padding: str = "") -> str:
    return "x" * size_bytes
