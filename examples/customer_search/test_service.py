"""Runs the views and the jobs in the test kit. Run `pytest` in this folder."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import service
from fastapi.testclient import TestClient

from coord.workers import Kit, State


@pytest.fixture
def client(kit: Kit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    monkeypatch.chdir(tmp_path)
    with TestClient(service.web, base_url="http://test/customers") as client:
        yield client


def test_customers_find_only_their_own_documents(client: TestClient, kit: Kit) -> None:
    client.put("/ann/documents", json={"tea": "green tea", "pot": "a pot for tea", "cup": "a cup"})
    client.put("/bob/documents", json={"leaves": "tea leaves"})
    kit.advance(seconds=5)
    assert client.get("/ann/search?q=tea").json() == ["tea", "pot"]
    assert client.get("/bob/search?q=tea").json() == ["leaves"]


def test_a_deleted_customer_leaves_no_work_and_no_index(client: TestClient, kit: Kit) -> None:
    client.put("/ann/documents", json={"tea": "green tea"})
    kit.advance(seconds=5)
    assert client.get("/ann/search?q=tea").json() == ["tea"]
    service.jobs.jobs.pause("model")
    client.put("/ann/documents", json={"cup": "a cup"})
    kit.advance(seconds=2)
    client.delete("/ann")
    kit.advance(seconds=2)
    service.jobs.jobs.resume("model")
    assert service.search_index.enqueue("ann").result() is None  # a late request is skipped
    kit.advance(seconds=5)
    assert len(kit.jobs("model", State.DONE)) == 1
    view = service.follow_index("ann")
    view.until(lambda: view.current is None)
    assert client.get("/ann/search?q=tea").status_code == 404
