"""Run `pytest` in this folder; no worker is needed."""

from pathlib import Path

import pytest
from exports import create_app, db
from flask import Flask

from coord.workers import Kit


@pytest.fixture
def web(tmp_path: Path) -> Flask:
    web = create_app(SECRET_KEY="test", SQLALCHEMY_DATABASE_URI=f"sqlite:///{tmp_path}/test.db")
    with web.app_context():
        db.create_all()
    return web


def test_only_the_owner_sees_an_export(web: Flask, kit: Kit) -> None:
    ann = web.test_client()
    ann.post("/exports", data={"pages": 1})
    assert ann.get("/exports/1/status").get_json()["state"] == "waiting"
    kit.run()
    assert ann.get("/exports/1/file").text == "page 1"
    assert web.test_client().get("/exports/1/status").status_code == 404
