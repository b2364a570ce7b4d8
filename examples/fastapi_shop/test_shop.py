"""Tests each outcome of an order. Run `pytest` in this folder; no worker is needed."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import bank
import pytest
import shop
from fastapi.testclient import TestClient
from sqlalchemy import create_engine

from coord.workers import Kit


@pytest.fixture
def client(kit: Kit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    monkeypatch.setattr(shop, "engine", create_engine(f"sqlite:///{tmp_path}/shop.db"))
    bank.payments.clear()
    bank.references.clear()
    bank.refunds.clear()
    with TestClient(shop.web) as entered:
        yield entered
    shop.engine.dispose()


def test_a_cheap_order_is_paid_and_shipped(client: TestClient, kit: Kit) -> None:
    client.post("/", data={"item": "tea", "euros": 5})
    kit.run()
    assert "tea: shipped" in client.get("/").text
    assert list(bank.payments.values()) == [500]


def test_a_declined_card_is_tried_once(client: TestClient, kit: Kit) -> None:
    with mock.patch.object(bank, "charge", wraps=bank.charge) as charge:
        client.post("/", data={"item": "tea", "card": "expired"})
        kit.run()
    assert "tea: declined" in client.get("/").text
    assert charge.call_count == 1


def order_while_answers_are_lost(client: TestClient, kit: Kit) -> None:
    real = bank.charge

    def without_answer(*args: Any, **kwargs: Any) -> None:
        real(*args, **kwargs)
        raise ConnectionError

    client.post("/", data={"item": "tea"})
    with mock.patch.object(bank, "charge", without_answer):
        kit.advance(minutes=1)


def test_a_payment_whose_answer_is_lost_is_made_once(client: TestClient, kit: Kit) -> None:
    order_while_answers_are_lost(client, kit)
    kit.advance(minutes=2)
    assert "tea: shipped" in client.get("/").text
    assert len(bank.payments) == 1


def test_a_payment_whose_answer_is_lost_can_be_refunded(client: TestClient, kit: Kit) -> None:
    order_while_answers_are_lost(client, kit)
    job = shop.fulfil.find(order=1)
    assert job is not None
    job.cancel()
    kit.run()
    assert "tea: refunded" in client.get("/").text
    assert list(bank.refunds.values()) == list(bank.payments)


@pytest.mark.parametrize(("approved", "state"), [(True, "shipped"), (False, "refunded")])
def test_a_person_decides_on_an_expensive_order(
    client: TestClient, kit: Kit, approved: bool, state: str
) -> None:
    client.post("/", data={"item": "piano", "euros": 900})
    kit.run()
    assert "piano: waits for approval" in client.get("/").text
    assert client.post("/orders/1/approval", params={"approved": approved}).status_code == 200
    kit.run()
    assert f"piano: {state}" in client.get("/").text
    # A double click gets the same answer, and sends no second signal.
    assert client.post("/orders/1/approval", params={"approved": approved}).status_code == 200


def test_an_order_that_nobody_approves_is_refunded(client: TestClient, kit: Kit) -> None:
    client.post("/", data={"item": "piano", "euros": 900})
    kit.advance(days=3)
    assert "piano: refunded" in client.get("/").text
    assert list(bank.refunds.values()) == list(bank.payments)


def test_a_cancelled_order_is_refunded(client: TestClient, kit: Kit) -> None:
    client.post("/", data={"item": "piano", "euros": 900})
    kit.run()
    job = shop.fulfil.find(order=1)
    assert job is not None
    job.cancel()
    kit.run()
    assert "piano: refunded" in client.get("/").text
    assert list(bank.refunds.values()) == list(bank.payments)
