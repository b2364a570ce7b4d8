"""Holds have no lease, so those that a release has written must bind all later ones."""

import json
from pathlib import Path

from coord.celery.keys import Keys, space_prefix
from coord.celery.overview import celery_holds
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.fleet.holds import COPY, RESTORE, read_holds
from coord.workers.jobs.keys import Places

GOLDEN = json.loads((Path(__file__).parents[2] / "golden" / "holds-1.json").read_text())


def test_holds_have_the_recorded_keys() -> None:
    jobs, celery = Places().holds, Keys(space_prefix("shop")).holds
    assert [key.encode() for key in GOLDEN] == [
        jobs + RESTORE,
        jobs + COPY + b"coord/queue/mail/",
        celery + RESTORE,
        celery + COPY + b"celery.shop/",
    ]


@in_loop
async def test_the_recorded_holds_are_found_with_the_steps_that_end_them() -> None:
    client = LocalCluster().client()
    for key, value in GOLDEN.items():
        await client.put(key, value)
    found = [*await read_holds(client, Places()), *(await celery_holds(client))[b"celery.shop/"]]
    assert [text.split("`")[1] for text in found] == [
        "coord backup copy --prefix 'coord/queue/mail/'",
        "coord backup release",
        "coord backup copy --prefix 'celery.shop/'",
        "coord backup release --space celery.shop/",
    ]
