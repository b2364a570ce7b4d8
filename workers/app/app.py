"""The application object, put together from its parts."""

from coord.workers.app.builds import Builds
from coord.workers.app.declarations import Declarations
from coord.workers.app.event_handlers import EventHandlers


class App(Builds, EventHandlers, Declarations):
    """The job functions of one application, and its connections to a cluster.

        app = App()

        @app.job(queue="mail", max_attempts=3)
        def send(to: str, body: str = "") -> str:
            return f"sent to {to}"

        handle = send.enqueue("ann@example.org")  # from anywhere
        handle.result(timeout=30)  # once a worker has run it

    Creating an App opens no connection. Methods ending in `_async` are for event loops; the others
    block.
    """
