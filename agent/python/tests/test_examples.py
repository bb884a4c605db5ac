"""Tests the JetStream example with a fake NATS client and a node that starts late."""

import json
import runpy
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
from http_node import Answer, Request, http_node

from rollcall_gateway._caller import limits

EXAMPLE = Path(__file__).parents[1] / "examples/events_to_nats.py"


class Written(Exception):
    """Raised to end the example's infinite loop."""


class Stream:
    async def add_stream(self, **_: object) -> None:
        pass

    async def publish(self, _: str, text: bytes, headers: dict[str, str]) -> None:
        assert headers["Nats-Msg-Id"]
        raise Written(json.loads(text)["device_id"])


def test_nats_example_sends_token_and_retries_subscription(monkeypatch, tmp_path: Path) -> None:
    async def connect(*_: object, **__: object) -> SimpleNamespace:
        return SimpleNamespace(jetstream=Stream)

    def answer(_: Request) -> Answer | None:
        event = {"device_id": "board-1", "topic": "door", "time": "2026-12-21T10:00:00Z"}
        return Answer(messages=[{}, {"event": event}]) if len(node.requests) > 6 else None

    nats, js = ModuleType("nats"), ModuleType("nats.js")
    vars(nats).update(connect=connect, errors=SimpleNamespace(Error=OSError), js=js)
    vars(js).update(JetStreamContext=Stream)
    monkeypatch.setitem(sys.modules, "nats", nats)
    monkeypatch.setitem(sys.modules, "nats.js", js)
    monkeypatch.setattr(limits, "TIMEOUT", 0.1)
    token = tmp_path / "token"
    token.write_text("secret\n")
    monkeypatch.setenv("ROLLCALL_TOKEN_FILE", str(token))
    with http_node(answer) as node, pytest.raises(Written, match="board-1"):
        monkeypatch.setattr(sys, "argv", [str(EXAMPLE), node.url, "nats://nowhere"])
        runpy.run_path(str(EXAMPLE), run_name="__main__")
    assert {request.headers.get("authorization") for request in node.requests} == {"Bearer secret"}
