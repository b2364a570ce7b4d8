"""An application with one job function, and a table of its own in a real database."""

import uuid

from coord.workers import App, Outbox, Relay, State

DRIVERS = {"sqlite": "pysqlite", "postgresql": "psycopg", "mysql": "pymysql"}


class Shop:
    def __init__(self, url, endpoints):
        name = f"t{uuid.uuid4().hex}"
        self.url, self.app = url, App(endpoints, space=f"{name}/")
        self.ship = self.app.job(name="ship")(lambda order: None)
        self.outbox = Outbox(self.app, name)
        self.relay = Relay(self.outbox, url)
        self.relay.create_table()
        self.relay.create_table()

    def by(self, driver):
        return self.url.replace("://", f"+{driver}://")

    def orders(self):
        return [found.args["order"] for found in self.app.jobs.every("default", State.READY)]
