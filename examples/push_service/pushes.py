"""A push notification service whose schedules are edited in a spreadsheet by non-programmers.

In this folder, start a worker and the console. Then import the spreadsheet, either in the console
or on the command line:

    coord dev -A pushes
    coord schedule import pushes.csv -A pushes
    coord schedule day tomorrow --zone Europe/Berlin
"""

from datetime import timedelta
from typing import Annotated, Literal

from msgspec import Meta

from coord.workers import App, Context

app = App(strict=True)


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
    # Call your provider here. With ctx.key as the idempotency key, a retry sends nothing twice.
    print(f"to {audience}: {text} {link} [{ctx.key}]")
