"""An application whose jobs have varied arguments and results, like those of a web shop."""

import random
import uuid
from collections.abc import Iterator
from typing import Any

from coord.workers import App

app = App()

_NAMES = ("anna", "bert", "chloe", "dmitri", "eszter", "farid", "gustav", "hana", "ines", "jun")
_DOMAINS = ("example.com", "example.org", "mail.example", "shop.example")


@app.job(name="send_mail")
def send_mail(to: str, template: int) -> dict[str, Any]:
    """Return what a mail server would."""
    return {"id": str(uuid.uuid4()), "accepted": [to], "size": random.randrange(10**5)}


@app.job(name="resize")
def resize(image: int, width: int) -> list[int]:
    """Return the new size of an image."""
    return [width, random.randrange(2000), random.randrange(10**7)]


@app.job(name="charge")
def charge(customer: int, cents: int) -> dict[str, Any]:
    """Return what a payment service would."""
    return {"receipt": f"{random.getrandbits(48):012x}", "cents": cents, "paid": cents % 9 > 0}


def calls(count: int, seed: int = 0) -> Iterator[Any]:
    """Yield calls of all three functions."""
    luck = random.Random(seed)
    for _ in range(count):
        to = f"{luck.choice(_NAMES)}{luck.randrange(10**4)}@{luck.choice(_DOMAINS)}"
        yield luck.choice(
            (
                send_mail.call(to, luck.randrange(30)),
                resize.call(luck.randrange(10**8), luck.choice((320, 640, 1280))),
                charge.call(luck.randrange(10**6), luck.randrange(10**5)),
            )
        )
