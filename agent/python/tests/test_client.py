"""Tests both the blocking and the asyncio client against a mock node."""

import asyncio
import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
from http_node import Answer, HttpNode, Request, failure, http_node, raw_node

from rollcall_gateway import AsyncClient, CallError, Client, Executed, NotExecuted, PerhapsExecuted
from rollcall_gateway._caller import limits
from rollcall_gateway._caller.attempts import RetryBudget
from rollcall_gateway._caller.http1 import BadResponse, ResponseReader
from rollcall_gateway.async_client import _round_trip


def plain(nodes, *call, options=None, **more):
    with Client(*nodes, **(options or {})) as client:
        return client.call(*call, **more)


def with_asyncio(nodes, *call, options=None, **more):
    async def run():
        async with AsyncClient(*nodes, **(options or {})) as client:
            return await client.call(*call, **more)

    return asyncio.run(run())


both = pytest.mark.parametrize("call", [plain, with_asyncio])


def sequence(*answers):
    left = list(answers)
    return lambda _: left.pop(0)


@both
def test_call_maps_options_and_reply_headers(call, tmp_path) -> None:
    (tmp_path / "token").write_text("secret\n")

    def answer(_: Request) -> Answer:
        headers = {
            "content-type": "application/json",
            "rollcall-request-id": "r%201",
            "rollcall-device-id": "b%C3%A4r",
            "rollcall-node": "n2",
            "rollcall-index": "12",
            "rollcall-meta-temp": "7%C2%B0",
        }
        return Answer(200, b'{"celsius": 21.5}', headers)

    with http_node(answer) as node:
        got = call(
            [node.url + "/"],
            "a/b c",
            "räume",
            {"room": 7},
            options={"token_file": tmp_path / "token"},
            device="bär",
            timeout=5,
            connect_wait=0.25,
            labels={"site": "hz&1"},
            affinity_key="k",
            request_id="r 1",
            min_index=9,
            namespace="blue",
            metadata={"Über": "a%b\nc"},
        )
    (request,) = node.requests
    path, query = urlsplit(request.path).path, parse_qs(urlsplit(request.path).query, strict_parsing=True)
    assert [unquote(part) for part in path.split("/")] == ["", "v1", "groups", "a/b c", "actions", "räume"]
    milliseconds = int(query.pop("timeout")[0].removesuffix("ms"))
    assert 4_000 < milliseconds <= 5_000
    assert {name: value for name, (value,) in query.items()} == {
        "device_id": "bär",
        "connect_wait": "250ms",
        "labels.site": "hz&1",
        "affinity_key": "k",
        "request_id": "r 1",
        "min_index": "9",
        "namespace": "blue",
    }
    assert json.loads(request.body) == {"room": 7}
    assert request.headers["content-type"] == "application/json"
    assert request.headers["authorization"] == "Bearer secret"
    assert request.headers["rollcall-metadata"] == "%C3%9Cber=a%25b%0Ac"
    assert (got.value, got.device_id, got.node, got.index) == ({"celsius": 21.5}, "bär", "n2", 12)
    assert (got.request_id, got.metadata) == ("r 1", {"temp": "7°"})


@both
@pytest.mark.parametrize(
    ("value", "body", "kind"),
    [
        (None, b"", None),
        (b"\x00\xff", b"\x00\xff", "application/octet-stream"),
        ("é", '"é"'.encode(), "application/json"),
    ],
)
def test_values_round_trip_with_content_type(call, value, body, kind) -> None:
    def echo(request: Request) -> Answer:
        answer = Answer(200, request.body)
        if "content-type" in request.headers:
            answer.headers["content-type"] = request.headers["content-type"]
        return answer

    with http_node(echo) as node:
        assert call([node.url], "g", "a", value).value == value
        assert (node.requests[0].body, node.requests[0].headers.get("content-type")) == (body, kind)


@both
def test_exception_type_matches_outcome(call) -> None:
    cases = [
        (failure(404, "NOT_EXECUTED", code="failed_precondition", reason="NO_DEVICE"), NotExecuted),
        (failure(424, "UNKNOWN", code="aborted", reason="DEVICE_LOST", device_id="d", node="n1"), PerhapsExecuted),
        (failure(424, "EXECUTED", code="unknown", reason="DEVICE_ERROR", device_id="d"), Executed),
        (Answer(503, b"<html>", {"content-type": "text/html"}), PerhapsExecuted),
        (Answer(200, b"a page", {"content-type": "text/html"}), PerhapsExecuted),
    ]
    for answer, kind in cases:
        with http_node(sequence(answer)) as node, pytest.raises(CallError) as caught:
            call([node.url], "g", "a")
        assert type(caught.value) is kind
        if kind is Executed:
            assert (caught.value.reason, caught.value.device_id) == ("DEVICE_ERROR", "d")
            assert str(caught.value) == "DEVICE_ERROR: words"


@both
def test_transient_not_executed_failure_is_retried(call) -> None:
    unavailable = failure(503, "NOT_EXECUTED", code="unavailable", reason="NO_LEADER")
    busy = failure(429, "NOT_EXECUTED", code="resource_exhausted", reason="DEVICE_BUSY", retry_after=0.01)
    with http_node(sequence(unavailable, busy, Answer())) as node:
        call([node.url], "g", "a")
        assert len(node.requests) == 3
    with http_node(lambda _: unavailable) as node, pytest.raises(NotExecuted, match="NO_LEADER"):
        call([node.url], "g", "a")
    assert len(node.requests) == 4
    # No retry if `retry_after` exceeds the timeout.
    late = failure(429, "NOT_EXECUTED", code="resource_exhausted", reason="DEVICE_BUSY", retry_after=60)
    with http_node(lambda _: late) as node, pytest.raises(NotExecuted) as caught:
        call([node.url], "g", "a", timeout=5)
    assert (len(node.requests), caught.value.retry_after) == (1, 60)


@both
def test_unknown_outcome_is_retried_only_if_idempotent(call) -> None:
    with http_node(sequence(None, Answer())) as node, pytest.raises(PerhapsExecuted):
        call([node.url], "g", "a")
    assert len(node.requests) == 1
    lost = failure(424, "UNKNOWN", code="aborted", reason="DEVICE_LOST")
    with http_node(sequence(None, lost, Answer())) as node:
        call([node.url], "g", "a", idempotent=True)
    names = {parse_qs(urlsplit(request.path).query)["request_id"][0] for request in node.requests}
    assert (len(node.requests), len(names)) == (3, 1)
    # A call that may have run is never reported as not executed.
    refused = failure(404, "NOT_EXECUTED", code="failed_precondition", reason="NO_DEVICE")
    with http_node(sequence(lost, refused)) as node, pytest.raises(PerhapsExecuted, match="DEVICE_LOST"):
        call([node.url], "g", "a", idempotent=True)


@both
def test_call_fails_over_from_unreachable_node(call) -> None:
    # Reserve a port on which nothing listens.
    with socket.socket() as reserved, http_node(lambda _: Answer()) as node:
        reserved.bind(("127.0.0.1", 0))
        dead = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        for _ in range(4):
            call([dead, node.url], "g", "a")
        assert len(node.requests) == 4
        with pytest.raises(NotExecuted, match="failed to connect to 127"):
            call([dead], "g", "a", timeout=2)


@both
def test_call_to_unresponsive_node_times_out(call) -> None:
    released = threading.Event()

    def answer(_: Request) -> Answer:
        released.wait(60)
        return Answer()

    with http_node(answer) as node:
        with pytest.raises(PerhapsExecuted, match="DEADLINE"):
            call([node.url], "g", "a", timeout=1)
        released.set()


def test_connections_are_reused_until_server_closes_them() -> None:
    def answer(request: Request) -> Answer:
        response = Answer()
        if request.body:
            response.headers["connection"] = "close"
        return response

    with http_node(answer) as node, Client(node.url) as client:
        for _ in range(5):
            client.call("g", "a")
        assert node.connections == 1
        client.call("g", "a", "end")
        client.call("g", "a")
        assert node.connections == 2

    async def run(node: HttpNode) -> None:
        async with AsyncClient(node.url) as client:
            for value in (None, None, "end", None):
                await client.call("g", "a", value)

    with http_node(answer) as node:
        asyncio.run(run(node))
        assert node.connections == 2


@contextmanager
def plain_calls(*nodes):
    with Client(*nodes) as client, ThreadPoolExecutor(9) as threads:

        def one(timeout):
            try:
                return client.call("g", "a", timeout=timeout)
            except CallError as error:
                return error

        yield lambda count, timeout=20: list(threads.map(one, [timeout] * count))


@contextmanager
def asyncio_calls(*nodes):
    client = AsyncClient(*nodes)

    async def several(count, timeout):
        return await asyncio.gather(
            *(client.call("g", "a", timeout=timeout) for _ in range(count)), return_exceptions=True
        )

    with closing(asyncio.new_event_loop()) as loop:
        yield lambda count, timeout=20: loop.run_until_complete(several(count, timeout))
        loop.run_until_complete(client.close())


@pytest.mark.parametrize("calls", [plain_calls, asyncio_calls])
def test_unresponsive_node_fails_only_one_call(calls, monkeypatch) -> None:
    monkeypatch.setattr(limits, "REDIAL_INTERVAL", 60.0)
    barrier, is_silent, released = threading.Barrier(3), threading.Event(), threading.Event()

    def answer(_: Request) -> Answer:
        if is_silent.is_set():
            released.wait(60)
        elif not barrier.broken:
            barrier.wait(20)
        return Answer()

    with http_node(answer) as node, http_node(lambda _: Answer()) as other, calls(node.url) as call:
        call(3)
        barrier.abort()
        assert node.connections == 3
        is_silent.set()
        (late,) = call(1, timeout=1)
        assert isinstance(late, PerhapsExecuted)
        with calls(node.url, other.url) as call_both:
            failures = [one for _ in range(6) for one in call_both(1, timeout=1) if isinstance(one, CallError)]
            assert len(failures) == 1
        is_silent.clear()
        released.set()
        before = node.connections
        call(1)
        assert node.connections == before + 1, "pooled connections should be discarded after a timeout"


@pytest.mark.parametrize("calls", [plain_calls, asyncio_calls])
def test_idle_connections_are_closed(calls, monkeypatch) -> None:
    barrier = threading.Barrier(3)

    def answer(_: Request) -> Answer:
        if not barrier.broken:
            barrier.wait(20)
        return Answer()

    with http_node(answer) as node, calls(node.url) as call:
        call(3)
        barrier.abort()
        # Keep one of the three connections in use.
        time.sleep(0.3)
        call(1)
        monkeypatch.setattr(limits, "IDLE_TIMEOUT", 0.25)
        call(1)
        deadline = time.monotonic() + 20
        while node.open > 1 and time.monotonic() < deadline:
            call(0)
            time.sleep(0.01)
        assert node.open <= 1


def test_concurrent_calls_receive_their_own_replies() -> None:
    def echo(request: Request) -> Answer:
        return Answer(200, request.body, {**Answer().headers, "content-type": "application/json"})

    async def run(node: HttpNode) -> list[int]:
        async with AsyncClient(node.url, connections=20) as client:
            answers = await asyncio.gather(*(client.call("g", "a", number) for number in range(300)))
        return [answer.value for answer in answers]

    with http_node(echo) as node:
        assert asyncio.run(run(node)) == list(range(300))
        assert node.connections <= 20
    with http_node(echo) as node, Client(node.url) as client, ThreadPoolExecutor(10) as threads:
        answers = threads.map(lambda number: client.call("g", "a", number).value, range(300))
        assert list(answers) == list(range(300))
        assert node.connections <= 10


def test_request_timeout_excludes_time_spent_queued() -> None:
    def answer(_: Request) -> Answer:
        time.sleep(0.2)
        return Answer()

    async def run(node: HttpNode) -> None:
        async with AsyncClient(node.url, connections=1) as client:
            await asyncio.gather(*(client.call("g", "a", timeout=20) for _ in range(3)))
            given_up = await asyncio.gather(
                client.call("g", "a"), client.call("g", "a", timeout=0.05), return_exceptions=True
            )
            assert isinstance(given_up[1], NotExecuted), "call that timed out in the queue should be NotExecuted"

    with http_node(answer) as node:
        asyncio.run(run(node))
        times = [parse_qs(urlsplit(request.path).query)["timeout"][0] for request in node.requests]
        assert len(times) == 4
        assert int(times[2].removesuffix("ms")) <= 19_600


def test_cancelled_call_closes_its_connection() -> None:
    async def run() -> None:
        begun, ended = asyncio.Event(), asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            begun.set()
            assert await reader.read() == b""
            ended.set()
            writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with server, AsyncClient(url, multiplex=False) as client:
            call = asyncio.create_task(client.call("g", "a"))
            await asyncio.wait_for(begun.wait(), 20)
            call.cancel()
            await asyncio.wait_for(ended.wait(), 20)

    asyncio.run(run())


def test_async_client_works_in_multiple_event_loops() -> None:
    async def token() -> str:
        return "secret"

    async def several() -> list[str]:
        answers = await asyncio.gather(*(client.call("g", "a") for _ in range(3)))
        return [answer.device_id for answer in answers]

    with http_node(lambda _: Answer()) as node, ThreadPoolExecutor(2) as threads:
        client = AsyncClient(node.url, token=token, connections=1)
        assert list(threads.map(lambda _: asyncio.run(several()), range(4))) == [["d"] * 3] * 4
        assert [request.headers["authorization"] for request in node.requests] == ["Bearer secret"] * 12
        assert node.connections == 4
        deadline = time.monotonic() + 20
        while node.open and time.monotonic() < deadline:
            time.sleep(0.01)
        assert not node.open, "connections should close with their event loop"


@both
def test_error_response_during_upload_reaches_caller(call) -> None:
    def refuse(connection: socket.socket) -> None:
        body = b'{"code": "invalid_argument", "reason": "PAYLOAD_TOO_LARGE"}'
        head = b"HTTP/1.1 413 Too Large\r\nconnection: close\r\nrollcall-outcome: NOT_EXECUTED\r\n"
        connection.sendall(head + b"content-type: application/json\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))

    with raw_node(refuse) as url:
        for size in (100_000, 1_000_000, 20_000_000):
            with pytest.raises(NotExecuted, match="PAYLOAD_TOO_LARGE"):
                call([url], "g", "a", bytes(size))


def test_error_response_is_read_after_write_failure() -> None:
    async def run() -> int:
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=ours)
        # Simulate a rejection that arrives between the event loop's poll and its next write.
        writer.transport.pause_reading()
        conversation = asyncio.create_task(_round_trip((reader, writer), bytes(5_000_000)))
        await asyncio.sleep(0)
        with theirs:
            theirs.sendall(b"HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n")
        return (await conversation).status

    assert asyncio.run(asyncio.wait_for(run(), 20)) == 413


RESPONSES = [
    (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", True),
    (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 5\r\nconnection: close\r\n\r\nhello", False),
    (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3;x=y\r\nllo\r\n0\r\n\r\n", True),
    (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nserver-timing: x\r\n\r\n", True),
    (b"HTTP/1.0 200 OK\r\n\r\nhello", False),
]


@pytest.mark.parametrize(("data", "is_reusable"), RESPONSES)
@pytest.mark.parametrize("size", [1, 7, 1_000])
def test_response_parsing_ignores_read_boundaries(data: bytes, is_reusable: bool, size: int) -> None:
    reader, response = ResponseReader(), None
    for part in [*(data[at : at + size] for at in range(0, len(data), size)), b""]:
        assert response is None or part == b""
        response = response or reader.feed(part)
    assert response
    assert (response.status, response.body, response.is_reusable) == (200, b"hello", is_reusable)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"SSH-2.0\r\n\r\n",
        b"HTTP/1.1 abc\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhello",
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nxyz\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * 20_000,
    ],
)
def test_malformed_response_is_rejected(data: bytes) -> None:
    reader = ResponseReader()
    with pytest.raises(BadResponse):
        assert reader.feed(data) is None or not data
        reader.feed(b"")


def test_retry_budget_is_exhausted_and_refilled() -> None:
    budget = RetryBudget()
    assert sum(budget.charge() for _ in range(200)) == 49
    for _ in range(1_000):
        budget.earn()
    assert budget.charge()


@both
def test_token_failure_prevents_sending_call(call, tmp_path) -> None:
    def fails() -> str:
        raise TimeoutError

    (tmp_path / "empty").write_text("\n")
    with http_node(lambda _: Answer()) as node:
        for options, why in (
            ({"token": fails}, "TimeoutError"),
            ({"token_file": tmp_path / "empty"}, ".*empty does not contain a valid token"),
        ):
            with pytest.raises(NotExecuted, match=f"UNAUTHENTICATED: failed to get a token: {why}"):
                call([node.url], "g", "a", options=options)
        assert not node.requests


def test_invalid_client_arguments_raise_immediately() -> None:
    for bad in ("127.0.0.1:7400", "ws://127.0.0.1:7400", "http://"):
        with pytest.raises(ValueError, match="invalid node address"):
            Client(bad)
    with pytest.raises(ValueError, match="not both"):
        Client("http://127.0.0.1:1", token="a", token_file="b")
    with pytest.raises(ValueError, match="must be passed together"):
        Client("https://127.0.0.1:1", cert="a")
    with pytest.raises(TypeError, match="not JSON serializable"):
        Client("http://127.0.0.1:1").call("g", "a", object())
