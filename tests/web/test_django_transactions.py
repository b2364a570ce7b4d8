"""Transactions that Django's own settings do not show, around jobs of a plain App."""

import subprocess
import sys
import textwrap

import pytest

pytest.importorskip("django")
pytestmark = pytest.mark.integration

START = """
import types
import django
from django.conf import settings
from django.db import connection, transaction
from coord.workers.app.django_setup import DjangoConnections

def job():
    return DjangoConnections().around_run(context)

context = types.SimpleNamespace(_is_coroutine=False)
"""


def printed(program: str) -> str:
    command = [sys.executable, "-c", START + textwrap.dedent(program)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    return ran.stdout + ran.stderr


def test_a_step_is_refused_within_the_transaction_of_an_outer_hook():
    program = """
        settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3"}})
        settings.DATABASES["default"]["NAME"] = ":memory:"
        django.setup()
        with transaction.atomic(), job():
            context._before_step()
    """
    assert "put the transaction into the step" in printed(program)


def test_a_plain_begin_on_mysql_swallows_no_later_job(server):
    pytest.importorskip("pymysql")
    program = f"""
        import pymysql
        from coord.errors import Misuse
        pymysql.version_info = (2, 2, 1)  # Django asks for that of mysqlclient
        pymysql.install_as_MySQLdb()
        database = dict(ENGINE="django.db.backends.mysql", NAME="test", USER="root")
        database |= dict(HOST="127.0.0.1", PORT={server("mysql").port}, CONN_MAX_AGE=None)
        settings.configure(DATABASES=dict(default=database))
        django.setup()
        for statement in ("CREATE TABLE sent (n INT)", "BEGIN", "INSERT INTO sent VALUES (7)"):
            try:
                with job():
                    connection.cursor().execute(statement)
            except Misuse:
                print(statement, "has failed")
        connection.close()
        with connection.cursor() as cursor:
            cursor.execute("SELECT n FROM sent")
            print(*cursor.fetchall())
    """
    assert printed(program) == "BEGIN has failed\n(7,)\n"
