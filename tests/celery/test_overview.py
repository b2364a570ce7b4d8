"""What `coord celery` and the console show, on a store in this process."""

from coord.celery.keys import Keys, space_prefix
from coord.celery.overview import celery_queues, celery_spaces, celery_tasks
from coord.celery.stored_message import StoredMessage, encode_message
from coord.protocol.limits import REPLY_BYTES_MAX
from coord.testing.local import LocalCluster, in_loop

MESSAGE_BYTES = 1_000_000


@in_loop
async def test_a_space_is_found_under_any_name() -> None:
    client = LocalCluster().client()
    for space in ("", "my shop/2"):
        await client.put(Keys(space_prefix(space)).declared("mail"))
    spaces = await celery_spaces(client)
    assert sorted(spaces) == ["", "my shop/2"]
    assert [each.name for space in spaces for each in await celery_queues(client, space)] == [
        "mail",
        "mail",
    ]


@in_loop
async def test_tasks_are_listed_even_if_they_do_not_fit_into_one_answer() -> None:
    client, keys = LocalCluster().client(), Keys(space_prefix(""))
    count = REPLY_BYTES_MAX // MESSAGE_BYTES + 1
    head = '{"headers": {"task": "shop.price"}}'
    message = encode_message(StoredMessage(head, bytes(MESSAGE_BYTES)))
    for prefix in (
        keys.unacked(b"c", "mail"),
        keys.ready("mail"),
        keys.delayed_until(1, b"9", "mail"),
    ):
        for _ in range(count):
            await client.put(prefix, message, sequence=True)
    (queue,) = await celery_queues(client)
    assert (queue.held, queue.ready, queue.later) == (count, count, count)
    tasks = await celery_tasks(client, "mail", limit=3 * count)
    assert [each.name for each in tasks] == ["shop.price"] * 3 * count
