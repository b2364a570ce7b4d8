"""Runs the views and the jobs on one event loop. Run `pytest` in this folder."""

import pytest
from documents import jobs, lifespan, web
from httpx import ASGITransport, AsyncClient

from coord.workers import AsyncKit


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.mark.anyio
async def test_the_words_of_an_upload_are_counted() -> None:
    client = AsyncClient(transport=ASGITransport(web), base_url="http://test")
    async with lifespan(web), AsyncKit(jobs) as kit, client:
        document_id = (await client.post("/documents", content="one two three")).json()
        await kit.run()
        assert (await client.get(f"/documents/{document_id}/words")).json() == 3
