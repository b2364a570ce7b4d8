"""Jobs in a Flask application."""

from contextlib import AbstractContextManager

import flask

from coord.workers.app.context import Context
from coord.workers.app.hooks import Hooks
from coord.workers.facade.app import App

__all__ = ["init_app"]
_SETTINGS = ("endpoints", "space", "user", "password", "password_file", "cacert", "cert", "key")


class _InAppContext(Hooks):
    def __init__(self, web: flask.Flask) -> None:
        self.web = web

    def around_run(self, context: Context) -> AbstractContextManager[object]:
        around: AbstractContextManager[object] = self.web.app_context()
        return around


def init_app(jobs: App, web: flask.Flask) -> None:
    """Run each job in an application context of `web`, and take the cluster from its settings.

    These are COORD_ENDPOINTS, COORD_SPACE, COORD_USER, COORD_PASSWORD, COORD_PASSWORD_FILE,
    COORD_CACERT, COORD_CERT and COORD_KEY. A later call replaces an earlier one, as when tests
    create many applications.

    Raises:
        Misuse: see `App.configure`.
    """
    found = web.config.get_namespace("COORD_")
    jobs.configure(**{name: found[name] for name in _SETTINGS if found.get(name) is not None})
    others = [each for each in jobs.hooks if not isinstance(each, _InAppContext)]
    jobs.hooks = (_InAppContext(web), *others)
    web.extensions["coord"] = jobs
