"""A push notification service whose schedules are edited in a spreadsheet by non-programmers.

In this folder, start a worker and the console. Then import the spreadsheet, either in the console
or on the command line:

    coord dev -A pushes
    coord schedule import pushes.csv -A pushes
    coord schedule day tomorrow --zone Europe/Berlin
"""

from collections.abc import Iterator
from datetime import timedelta
from typing import Annotated, Literal

from msgspec import Meta

from coord.workers import App, Context, Limit, Unique

app = App()
app.declare_limit("provider", Limit(rate=500, period="1s"))


# A push must survive an outage of the provider, but a late push does harm.
@app.job(
    queue="push",
    expires_after=timedelta(minutes=30),  # give up if no worker has started it by then
    total_limit=timedelta(minutes=10),  # stop this long after the first start
)
def push(
    ctx: Context,
    text: Annotated[str, Meta(min_length=1, max_length=178)],
    audience: Literal["everyone", "members", "new-customers"] = "everyone",
    link: str = "",
) -> None:
    """Send a message to the phones of customers.

    Args:
        text: What the phone shows.
        audience: Who gets it.
        link: The page that a tap opens.
    """
    # With this key, a corrected text goes only to the phones that a stopped run has missed.
    key = Unique(key="{device}", per_run=True) if ctx.has_run else None
    to_phone = send.options(unique=key)
    ctx.spawn(to_phone.call(device, text, link) for device in devices_of(audience))


@app.job(queue="push", limits=["provider"], expires_after="2h", total_limit="10m")
def send(ctx: Context, device: str, text: str, link: str) -> None:
    """Send a message to one phone."""
    # Call your provider here. With ctx.key as the idempotency key, a retry sends nothing twice.
    print(f"to {device}: {text} {link} [{ctx.key}]")


def devices_of(audience: str) -> Iterator[str]:
    """Yield the phones of an audience. A real service reads them from its database."""
    return (f"{audience}-{number}" for number in range(3))
