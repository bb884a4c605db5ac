"""Tests how both clients read streamed replies from a mock node."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
from http_node import OK, Answer, failure, http_node

from rollcall_gateway import AsyncClient, Client, Executed, NotExecuted
from rollcall_gateway._caller import limits, reply_reader

ID = "0123456789abcdef" * 2
HEADER = "rollcall-meta-rollcall-stream"
TIMEOUT = 20


def reply(status: str, body: bytes = b"") -> Answer:
    return Answer(200, body, {**OK, HEADER: status, "content-type": "text/plain", "rollcall-meta-unit": "row"})


@contextmanager
def streaming(*reads, first=b"", keep=None):
    """A node that opens a stream and replies to its reads with `reads`. A function is called for its reply."""
    left = list(reads)

    def answer(request):
        verb = unquote(request.headers[HEADER]).split()[0]
        if verb == "read":
            return read() if callable(read := left.pop(0)) else read
        return {"open": reply(f"more {ID}", first), "keep": keep or reply("done"), "close": reply("done")}[verb]

    with http_node(answer) as node:
        yield node


def verbs(node) -> list[str]:
    return [unquote(request.headers[HEADER]).split()[0] for request in node.requests]


def until(condition) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        time.sleep(0.005)


def blocking(urls, items, view=None, pause=lambda: True, **options):
    with Client(*urls) as client, client.stream_reply("g", "a", b"value", **options) as stream:
        until(pause)
        for item in getattr(stream, view)() if view else stream:
            items.append(item)
        return stream


def with_asyncio(urls, items, view=None, pause=lambda: True, **options):
    async def run():
        async with AsyncClient(*urls) as client, client.stream_reply("g", "a", b"value", **options) as stream:
            await asyncio.to_thread(until, pause)
            async for item in getattr(stream, view)() if view else stream:
                items.append(item)
            return stream

    return asyncio.run(run())


both = pytest.mark.parametrize("read", [blocking, with_asyncio])


@pytest.fixture(autouse=True)
def timeouts(monkeypatch):
    monkeypatch.setattr(reply_reader, "STREAM_IDLE", TIMEOUT)
    monkeypatch.setattr(limits, "REPLY_CLOSE_TIMEOUT", TIMEOUT)


@both
def test_reads_are_repeated_until_last_part(read) -> None:
    lost, items = failure(503, "UNKNOWN", reason="DEVICE_LOST", code="aborted"), []
    with streaming(reply("wait"), None, reply("data", b"b"), lost, reply("last", b"c"), first=b"a") as node:
        stream = read([node.url], items, labels={"site": "x"}, affinity_key="k", namespace="n", metadata={"m": "1"})
    assert items == [b"a", b"b", b"c"]
    assert (stream.device_id, stream.content_type, stream.metadata) == ("d", "text/plain", {"unit": "row"})
    reads = [f"read {ID} {part} {part} 65536" for part in (0, 0, 0, 1, 1)]
    assert [unquote(request.headers[HEADER]) for request in node.requests] == ["open", *reads, f"close {ID}"]
    for request in node.requests[1:]:
        query = {name: value for name, (value,) in parse_qs(urlsplit(request.path).query).items() if name != "timeout"}
        assert query == {"device_id": "d", "request_id": "r", "namespace": "n", "min_index": "7", "affinity_key": "k"}
        assert (request.body, request.headers["rollcall-meta-m"]) == (b"", "1")


@both
@pytest.mark.parametrize("answer", [Answer(200, b"all"), reply(f"open {ID}", b"all")], ids=["plain", "echoed"])
def test_ordinary_reply_is_one_piece(read, answer) -> None:
    items = []
    with http_node(lambda _: answer) as node:
        read([node.url], items)
    assert (items, verbs(node)) == ([b"all"], ["open"])


@both
def test_failed_opening_keeps_its_outcome(read) -> None:
    with http_node(lambda _: failure(404, "NOT_EXECUTED", reason="ACTION_UNKNOWN")) as node, pytest.raises(NotExecuted):
        read([node.url], [])


@both
@pytest.mark.parametrize(
    ("view", "expected"), [("lines", ['"ü\u2028"', "", "[1]", "2"]), ("json_lines", ["ü\u2028", [1], 2])]
)
def test_lines_are_reassembled_from_single_bytes(read, view, expected) -> None:
    parts, items = [reply("data", bytes([byte])) for byte in '"ü\u2028"\r\n'.encode()], []
    with streaming(*parts, reply("last", b"\n[1]\n2")) as node:
        read([node.url], items, view)
    assert items == expected


@both
@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (reply("gone"), "DEVICE_LOST"),
        (Answer(200, b"no status"), "DEVICE_LOST"),
        (failure(424, "EXECUTED", reason="DEVICE_ERROR"), "DEVICE_ERROR"),
        (failure(403, "NOT_EXECUTED", reason="PERMISSION_DENIED"), "PERMISSION_DENIED"),
    ],
)
def test_cut_stream_raises_after_complete_lines(read, answer, reason) -> None:
    items = []
    with streaming(answer, first=b"whole\nha") as node, pytest.raises(Executed) as caught:
        read([node.url], items, "lines")
    assert (items, caught.value.reason, caught.value.device_id) == (["whole"], reason, "d")
    assert verbs(node) == ["open", "read", "close"]


@both
def test_cut_stream_has_error_code(read) -> None:
    jam = failure(424, "EXECUTED", reason="DEVICE_ERROR", error_code="JAM")
    with streaming(jam) as node, pytest.raises(Executed) as caught:
        read([node.url], [])
    assert caught.value.error_code == "JAM"


@both
def test_reader_gives_up_on_unreachable_device(read, monkeypatch) -> None:
    monkeypatch.setattr(reply_reader, "STREAM_IDLE", 0)
    absent = failure(503, "NOT_EXECUTED", reason="NOT_CONNECTED", code="unavailable")
    with streaming(absent) as node, pytest.raises(Executed, match=r"DEVICE_LOST: .*NOT_CONNECTED"):
        read([node.url], [])


@both
def test_part_that_is_late_on_a_slow_network_gets_more_time(read, monkeypatch) -> None:
    monkeypatch.setattr(reply_reader, "STREAM_IDLE", 0)
    late = failure(504, "UNKNOWN", reason="DEADLINE", code="deadline_exceeded", stage="device")
    items = []
    with streaming(late, reply("last", b"part")) as node:
        read([node.url], items)
    timeouts = [parse_qs(urlsplit(request.path).query)["timeout"] for request in node.requests[1:3]]
    assert (items, timeouts) == ([b"part"], [["20000ms"], ["300000ms"]])


def test_stream_requests_do_not_use_retry_budget(monkeypatch) -> None:
    monkeypatch.setattr(reply_reader, "BACKOFF", reply_reader.BACKOFF._replace(max=0))
    absent = failure(503, "NOT_EXECUTED", reason="NOT_CONNECTED", code="unavailable")
    with streaming(*[absent] * 6, reply("last", b"a")) as node, Client(node.url) as client:
        assert list(client.stream_reply("g", "a")) == [b"a"]
        assert verbs(node)[-1] == "close"
        assert client._attempts._budget._tokens == limits.RETRY_TOKENS


@both
def test_paused_reader_sends_keep(read, monkeypatch) -> None:
    monkeypatch.setattr(limits, "REPLY_KEEP_INTERVAL", 0.01)
    items = []
    with streaming(reply("last", b"a")) as node:
        read([node.url], items, pause=lambda: verbs(node).count("keep") >= 2)
    assert items == [b"a"]


@both
def test_rejected_keep_fails_next_read(read, monkeypatch) -> None:
    monkeypatch.setattr(limits, "REPLY_KEEP_INTERVAL", 0.01)
    denied, items = failure(403, "NOT_EXECUTED", reason="PERMISSION_DENIED"), []
    with streaming(first=b"a", keep=denied) as node, pytest.raises(Executed, match="PERMISSION_DENIED"):
        read([node.url], items, pause=lambda: "close" in verbs(node))
    assert items == [b"a"]


@pytest.mark.parametrize("client", [Client, AsyncClient])
def test_invalid_arguments_are_refused_at_call_site(client) -> None:
    with http_node(lambda _: None) as node:
        with pytest.raises(TypeError, match="idempotent"):
            client(node.url).stream_reply("g", "a", idempotent=True)
        with pytest.raises(ValueError, match="reserved"):
            client(node.url).stream_reply("g", "a", metadata={"Rollcall-Stream": "open"})
    assert node.requests == []


def test_closing_client_cuts_its_streams() -> None:
    with streaming() as node, Client(node.url) as other, other.stream_reply("g", "a"):
        with Client(node.url) as client:
            stream = client.stream_reply("g", "a")
        assert verbs(node) == ["open", "open", "close"]
        for _ in range(2):
            with pytest.raises(Executed, match="CANCELLED"):
                next(stream)


def test_closing_async_client_cuts_its_streams() -> None:
    async def run() -> None:
        async with AsyncClient(node.url) as client:
            stream = await client.stream_reply("g", "a")
        assert verbs(node) == ["open", "close"]
        with pytest.raises(Executed, match="CANCELLED"):
            await anext(stream)

    with streaming() as node:
        asyncio.run(run())


def test_abandoned_stream_is_closed() -> None:
    async def run() -> None:
        async with AsyncClient(node.url) as client:
            async for _ in client.stream_reply("g", "a").lines():
                break
            await asyncio.to_thread(until, lambda: verbs(node).count("close") == 2)

    with streaming(first=b"a\n") as node, Client(node.url) as client:
        assert next(client.stream_reply("g", "a").lines()) == "a"
        until(lambda: "close" in verbs(node))
        asyncio.run(run())


def test_cancelled_read_closes_stream_and_holds_no_permit() -> None:
    released = threading.Event()

    async def run() -> None:
        async with AsyncClient(node.url, connections=1, multiplex=False) as client:
            stream = client.stream_reply("g", "a")
            reading = asyncio.ensure_future(anext(stream))
            await asyncio.to_thread(until, lambda: "read" in verbs(node))
            await client.call("g", "a", metadata={"rollcall-stream": "keep"}, timeout=TIMEOUT / 2)
            reading.cancel()
            await asyncio.wait([reading])
            assert (reading.cancelled(), verbs(node)[-1]) == (True, "close")

    with streaming(lambda: released.wait(TIMEOUT) and None) as node:
        asyncio.run(run())
        released.set()


@pytest.mark.parametrize(
    "program",
    [
        "stream = Client(url).stream_reply('g', 'a')",
        "async def main():\n global stream\n stream = await AsyncClient(url).stream_reply('g', 'a')\n"
        "asyncio.run(main())",
        "def interrupt():\n if threading.current_thread() is threading.main_thread() and stream:\n"
        "  raise KeyboardInterrupt\n return 't'\n"
        "stream = None\nstream = Client(url, token=interrupt).stream_reply('g', 'a')\n"
        "try:\n next(stream)\nexcept KeyboardInterrupt:\n os._exit(0)",
    ],
    ids=["exit", "end of event loop", "KeyboardInterrupt"],
)
def test_ending_program_closes_stream(program) -> None:
    prelude = (
        "import asyncio, os, sys, threading\nfrom rollcall_gateway import AsyncClient, Client\n"
        f"from rollcall_gateway._caller import limits\nlimits.REPLY_CLOSE_TIMEOUT = {TIMEOUT}\nurl = sys.argv[1]\n"
    )
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with streaming() as node:
        command = [sys.executable, "-c", prelude + program, node.url]
        ended = subprocess.run(command, env=environment, capture_output=True, timeout=3 * TIMEOUT)
    assert (ended.returncode, ended.stderr, verbs(node)) == (0, b"", ["open", "close"])
