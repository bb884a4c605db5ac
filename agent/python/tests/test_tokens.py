"""Tests token files in various encodings, and token functions that misbehave."""

import asyncio
import threading

import pytest
from http_node import http_node
from test_commands import both, sequence
from test_subscriptions import ITEM, stream

from rollcall_gateway import Device
from rollcall_gateway._caller import limits
from rollcall_gateway._credentials import Token


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_token_file_is_found_after_chdir(encoding, tmp_path, monkeypatch) -> None:
    (tmp_path / "token").write_text("secret\r\n", encoding)
    monkeypatch.chdir(tmp_path)
    token = Token(None, "token")
    monkeypatch.chdir("/")
    assert token.get() == "secret"


@both
def test_stream_retries_hanging_or_cancelled_token_function(do, monkeypatch) -> None:
    monkeypatch.setattr(limits, "TOKEN_SHARE", 0.1)
    released = threading.Event()

    def cancelled():
        raise asyncio.CancelledError

    attempts = iter([released.wait, cancelled, lambda: "good"])
    with http_node(sequence(stream(ITEM))) as node:
        assert len(do(node.url, lambda client: client.events(), 1, token=lambda: next(attempts)())) == 1
    released.set()
    assert [request.headers["authorization"] for request in node.requests] == ["Bearer good"]


def test_malformed_proxy_password_is_not_logged(monkeypatch, caplog) -> None:
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("https_proxy", "http://user:secret@127.0.0.1:1/path")

    async def serve_until_logged():
        device = Device("d", group="g")
        serving = asyncio.create_task(device.serve("ws://node.invalid"))
        while not caplog.records:
            await asyncio.sleep(0.01)
        device.stop()
        await serving

    asyncio.run(serve_until_logged())
    assert "***@127.0.0.1" in caplog.text
    assert "secret" not in caplog.text
