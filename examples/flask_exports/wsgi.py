"""The module that both the web server and the workers import."""

from exports import create_app, jobs

__all__ = ["jobs", "web"]

web = create_app()
