"""The body gets what real libraries have returned or raised, also after a replay."""

import json
import threading
from collections.abc import Callable, Iterator
from decimal import Decimal
from enum import Enum
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pydantic
import pytest

from coord.workers import App, Flow, Kit

CHOICE = {"index": 0, "finish_reason": "stop"}
ANSWERS = {
    "/chat/completions": {
        "id": "c", "object": "chat.completion", "created": 1, "model": "m",
        "service_tier": "of another provider",
        "choices": [CHOICE | {"message": {"role": "assistant", "content": '{"name": "Oslo"}'}}],
    },
    "/responses": {
        "id": "r", "object": "response", "created_at": 1, "model": "m", "tools": [],
        "tool_choice": "auto", "parallel_tool_calls": True,
        "output": [{"type": "reasoning", "id": "rs", "summary": []}],
    },
}  # fmt: skip


class Town(pydantic.BaseModel):
    name: str


class Risk(Enum):
    FRAUD = "fraud"


class Service(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        body = json.dumps(ANSWERS.get(self.path, {"code": "declined"})).encode()
        self.send_response(200 if self.path in ANSWERS else 402)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Keep the output of tests clean."""


@pytest.fixture
def url(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with HTTPServer(("127.0.0.1", 0), Service) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def seen_by(body: Callable[[Flow], object]) -> list[Any]:
    """Return what a piece of a body gives in the first run, and in the replay after a wait."""
    app, seen = App(), []

    @app.job(max_attempts=1)
    def main(flow: Flow) -> None:
        seen.append(body(flow))
        flow.sleep(hours=1)

    with Kit(app) as kit:
        handle = main.enqueue()
        kit.advance(hours=1)
        handle.result()
    return seen[:2]


def test_a_result_without_an_annotation_keeps_its_classes() -> None:
    def check():
        return Risk.FRAUD, Decimal(15)

    assert seen_by(lambda flow: flow.step(check)) == [(Risk.FRAUD, Decimal(15))] * 2


@pytest.mark.parametrize("use", ["create", "parse", "responses"])
def test_answers_of_the_openai_client(url: str, use: str) -> None:
    openai = pytest.importorskip("openai")
    with openai.OpenAI(base_url=url, api_key="none") as client:
        uses: dict[str, tuple[Any, dict[str, Any]]] = {
            "create": (client.chat.completions.create, {"messages": []}),
            "parse": (client.chat.completions.parse, {"messages": [], "response_format": Town}),
            "responses": (client.responses.create, {"input": "hello"}),
        }
        function, given = uses[use]
        direct = function(model="m", **given)
        for each in seen_by(lambda flow: flow.step(function, model="m", **given)):
            assert type(each).__name__.partition("[")[0] == type(direct).__name__.partition("[")[0]
            assert each.to_dict(warnings=False) == direct.to_dict(warnings=False)
            assert use != "parse" or each.choices[0].message.parsed == Town(name="Oslo")


def test_messages_of_pydantic_ai() -> None:
    library = pytest.importorskip("pydantic_ai.messages")
    made = []

    def answer(history: list[Any]) -> list[Any]:
        parts = [library.TextPart("yes"), library.ToolCallPart("look", {"town": "Oslo"})]
        made.append([*history, library.ModelResponse(parts)])
        return made[-1]

    def chat(flow: Flow) -> object:  # the question gets another timestamp at each replay
        return flow.step(answer, [library.ModelRequest([library.UserPromptPart("well?")])])

    assert seen_by(chat) == made * 2


@pytest.mark.parametrize(
    ("name", "error_class"), [("httpx", "HTTPStatusError"), ("requests", "HTTPError")]
)
def test_errors_keep_their_response(url: str, name: str, error_class: str) -> None:
    library = pytest.importorskip(name)

    def charge() -> None:
        library.post(f"{url}/charge", timeout=30).raise_for_status()

    def pay(flow: Flow) -> object:
        try:
            return flow.step(charge)
        except getattr(library, error_class) as error:
            return error.response.status_code, error.response.json(), str(error.request.url)

    assert seen_by(pay) == [(402, {"code": "declined"}, f"{url}/charge")] * 2
