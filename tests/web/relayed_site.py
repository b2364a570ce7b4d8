"""An application that counts its imports. STYLE says how its outbox connects to DATABASE."""

import os
import sys
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from coord.workers import App, Outbox, Unique
from coord.workers.outbox.databases import connector

URL, STYLE = os.environ["DATABASE"], os.environ["STYLE"]
SCRATCH = Path(os.environ["SCRATCH"])
TABLE = "t" + os.environ["SUFFIX"]
IS_POSTGRES = URL.startswith("postgresql")
with (SCRATCH / "imports").open("a") as imports:
    imports.write(".")


def make_database():
    if STYLE.startswith("django"):
        from django.conf import settings

        parts = urlsplit(URL)
        if not IS_POSTGRES:
            import pymysql

            pymysql.version_info = (2, 2, 1, "final", 0)
            pymysql.install_as_MySQLdb()
        engine = "django.db.backends." + ("postgresql" if IS_POSTGRES else "mysql")
        options = {"NAME": parts.path[1:], "USER": parts.username, "PORT": parts.port}
        settings.configure(
            DATABASES={"default": {"ENGINE": engine, "HOST": "127.0.0.1", **options}}
        )
        return "django:default"
    if STYLE in ("engine", "listener", "asyncpg"):
        import sqlalchemy
        from sqlalchemy.ext.asyncio import create_async_engine

        if STYLE == "asyncpg":
            return create_async_engine(URL.replace("://", "+asyncpg://"))
        driver = "psycopg" if IS_POSTGRES else "pymysql"
        engine = sqlalchemy.create_engine(URL.replace("://", f"+{driver}://"))
        if STYLE == "listener":
            sqlalchemy.event.listen(engine, "connect", set_search_path)
        return engine
    if STYLE == "dotenv":
        os.environ["PGOPTIONS"] = f"-c search_path={TABLE}"
    return URL


def set_search_path(connection, _=None):
    connection.execute(f"SET search_path = {TABLE}")
    connection.commit()


app = App(space=f"{TABLE}/", strict=STYLE.startswith("strict"))
outbox = Outbox(app, TABLE, database=make_database())


@app.job(name="ship", **{"unique": Unique()} if STYLE == "strict-keys" else {})
def ship(order: int) -> None:
    with (SCRATCH / "shipped").open("a") as shipped:
        shipped.write(f"{order}\n")


if (SCRATCH / "new release").exists():

    @app.job(name="added")
    def added(order: int) -> None:
        ship(order)


if __name__ == "__main__":
    with closing(connector(URL)()) as connection:
        if STYLE in ("listener", "dotenv"):
            connection.execute(f"CREATE SCHEMA IF NOT EXISTS {TABLE}")
            set_search_path(connection)
        outbox.create_table(connection)
        for number in range(int(sys.argv[1])):
            outbox.add(connection, ship.call(number))
        connection.commit()
