"""The application of `upgrade_users`; it must also run with the previous release.

As a program, it works as each user, and prints whether the enqueuer of mail reads another queue.
"""

from contextlib import ExitStack

import click

from coord.errors import ErrorCode, Refused
from coord.workers import App, Flow, State, Unique

WAIT_S = 90
USERS = ("root", "viewer", "enqueuer", "signaller", "operator", "web")
app = App()


@app.job(queue="mail")
def add(n: int) -> int:
    """Return the next number."""
    return n + 1


@app.job(queue="mail")
def ask(flow: Flow) -> int:
    """Return the value of a signal."""
    return flow.wait("go", int)


def work(users: dict[str, App]) -> str:
    """Do what each role is for; return what the enqueuer of mail can see."""
    delayed = add.options(delay_ms=900_000, unique=Unique(), group="news").call(1)
    for name in ("enqueuer", "web", "operator"):
        now, later = users[name].enqueue_many([add.call(1), delayed])
        assert now.result(WAIT_S) == users["viewer"].handle(now.id).result(WAIT_S) == 2
        assert later.cancel() is State.CANCELLED
    (asking,) = users["web"].enqueue_many([ask.call()])
    users["signaller"].handle(asking.id).signal("go", 7)
    assert asking.result(WAIT_S) == 7
    (payment,) = users["root"].enqueue_many([add.options(queue="pay").call(1)])
    try:
        users["web"].handle(payment.id).status()
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        return "its queue"
    return "all queues"


if __name__ == "__main__":
    with ExitStack() as stack:
        users = {it: stack.enter_context(App(user=it, password=f"pw-{it}")) for it in USERS}
        click.echo(work(users))
