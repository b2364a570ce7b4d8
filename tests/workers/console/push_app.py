"""The application of test_half_sent_pushes.py. The files in `folder` control its provider."""

from pathlib import Path

from coord.workers import App, Backoff, Context, NoRetry, Unique

APP = f"{__name__}:app"
PHONES = 5
app = App()


def deliver(folder: str, phone: int, text: str) -> None:
    """Record a message. With a file "reach", the phones from that number on fail."""
    reach = Path(folder, "reach")
    if reach.exists() and phone >= int(reach.read_text()):
        raise NoRetry("rejected") if Path(folder, "rejects").exists() else ConnectionError("down")
    with Path(folder, "sent").open("a") as sent:
        sent.write(f"{phone} {text}\n")


@app.job(queue="push", unique=Unique(key="{phone}", per_run=True), backoff=Backoff(base="1h"))
async def send(folder: str, phone: int, text: str) -> None:
    deliver(folder, phone, text)


@app.job(queue="push", backoff=Backoff(base="1h"))
async def send_without_key(folder: str, phone: int, text: str) -> None:
    deliver(folder, phone, text)


@app.job(name="push", queue="push")
async def push(ctx: Context, text: str, folder: str, has_keys: bool) -> None:
    function = send if has_keys else send_without_key
    ctx.spawn(function.call(folder, phone, text) for phone in range(PHONES))
