"""Tests calls on a WebSocket, and the fallback to HTTP, against a mock node."""

import asyncio
import base64
import gzip
import json
import re
import socket
import time
from types import SimpleNamespace

import pytest
from http_node import Answer, http_node
from scripts import ROOT
from stream_node import (
    EXECUTED,
    NOT_EXECUTED,
    SHUTTING_DOWN,
    UNKNOWN,
    InvokeRequest,
    play,
    stream_node,
)

import rollcall_gateway
from rollcall_gateway import AsyncClient, Executed, NotExecuted, PerhapsExecuted
from rollcall_gateway._caller import call_stream, limits
from rollcall_gateway._caller.stream_codec import REASONS, Failure, InvokeResponse, InvokeStreamResponse
from rollcall_gateway._session.codec import encode

ENDED_BY_DRAIN = {"error": {"reason": "SHUTTING_DOWN", "outcome": "NOT_EXECUTED", "code": "unavailable"}}


@pytest.fixture(autouse=True)
def patient_handshake(monkeypatch):
    """Raises the timeouts, so that calls do not fall back to HTTP on a slow machine."""
    monkeypatch.setattr(limits, "HANDSHAKE_WAIT", 20.0)
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", 20.0)
    monkeypatch.setattr(limits, "PING_AFTER", 60.0)


def start(client, value=None, **options):
    return asyncio.create_task(client.call("g", "a", value, **options))


async def opened(node, client):
    """Makes a first call, and returns the stream that it has opened."""
    call = start(client)
    stream = await node.stream()
    await stream.echo()
    await call
    return stream


def test_call_maps_options_and_reply_fields() -> None:
    async def script(node, client):
        options = {
            "connect_wait": 0.25,
            "labels": {"site": "hz&1"},
            "affinity_key": "k",
            "request_id": "r 1",
            "idempotent": True,
            "min_index": 9,
            "namespace": "blue",
            "metadata": {"Über": "a", "b": ""},
        }
        call = start(client, {"room": 7}, device="bär", timeout=50, **options)
        stream = await node.stream()
        assert (stream.request.path, stream.request.headers["authorization"]) == ("/v1/calls", "Bearer secret")
        frame = await stream.next()
        assert 30 < frame.call.timeout <= 50
        sent = {"payload": b'{"room":7}', "content_type": "application/json", "timeout": frame.call.timeout}
        assert frame.call == InvokeRequest(group="g", action="a", device_id="bär", accept_gzip=True, **sent, **options)
        for metadata in ({}, {"userId": "1", "b": "2"}):
            fields = (b"21.5", "application/json", metadata, "bär", "n2", "r 1", 1 << 40)
            stream.send(encode(InvokeStreamResponse(frame.tag, InvokeResponse(*fields))))
            answer = await call
            assert (answer, answer.value) == (rollcall_gateway.Answer(*fields), 21.5)
            call = start(client)
            frame = await stream.next()
        assert answer.metadata["userid"] == "1"
        assert frame.call == InvokeRequest(group="g", action="a", timeout=30, accept_gzip=True)

    play(script, token="secret")


def test_reason_names_match_proto() -> None:
    proto = (ROOT / "proto/rollcall/v1/failure.proto").read_text()
    assert [(name, str(number)) for number, name in enumerate(REASONS)] == re.findall(r"REASON_(\w+) = (\d+);", proto)


@pytest.mark.parametrize(
    ("failure", "kind", "expected"),
    [
        (Failure(9, 1, NOT_EXECUTED, "m"), NotExecuted, ("failed_precondition", "NO_DEVICE", None, None, None, None)),
        (Failure(2, 13, EXECUTED, "m", "d", "n"), Executed, ("unknown", "DEVICE_ERROR", "d", "n", None, None)),
        (
            Failure(4, 14, UNKNOWN, "m", retry_after=1.5, stage="device"),
            PerhapsExecuted,
            ("deadline_exceeded", "DEADLINE", None, None, "device", 1.5),
        ),
        (Failure(99, 99, 9, "m"), PerhapsExecuted, ("unknown", "REASON_99", None, None, None, None)),
    ],
)
def test_failure_becomes_matching_exception(failure, kind, expected) -> None:
    async def script(node, client):
        stream = await opened(node, client)
        call = start(client)
        stream.fail((await stream.next()).tag, failure)
        with pytest.raises(kind) as caught:
            await call
        error = caught.value
        assert (error.code, error.reason, error.device_id, error.node, error.stage, error.retry_after) == expected

    play(script)


def test_transient_failure_is_retried_up_to_limit() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        call = start(client)
        for _ in range(limits.ATTEMPTS):
            stream.fail((await stream.next()).tag, Failure(14, REASONS.index("NO_LEADER"), NOT_EXECUTED))
        with pytest.raises(NotExecuted, match="NO_LEADER"):
            await call

    play(script)


def test_calls_of_one_turn_share_messages_and_get_their_own_replies() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        calls = [start(client, b"%d" % number) for number in range(20)]
        frames = [await stream.next() for _ in calls]
        # The stream has no pending calls, so the first call is sent without waiting for a batch.
        assert [count for _, count in stream.messages] == [1, 1, 19]
        *more, first = (InvokeStreamResponse(frame.tag, InvokeResponse(frame.call.payload)) for frame in frames)
        first.more = [encode(result) for result in more]
        stream.send(encode(first))
        assert [(await call).payload for call in calls] == [b"%d" % number for number in range(20)]

    play(script)


def test_messages_respect_size_limit_and_larger_calls_use_http() -> None:
    async def script(node, client):
        node.message_bytes = 1_000
        stream = await opened(node, client)
        calls = [start(client, bytes(300)) for _ in range(10)]
        await stream.echo(10)
        await asyncio.gather(*calls)
        assert max(size for size, _ in stream.messages) in range(600, 1_000)
        for options in ({"value": bytes(990)}, {"metadata": {"a": "b" * 990}}, {"min_index": 1 << 64}):
            assert (await start(client, **options)).payload == b"http"

    play(script)


def test_large_call_uses_http_without_handshake() -> None:
    async def script(node, client):
        assert (await start(client, bytes(limits.STREAM_CALL_BYTES + 1))).payload == b"http"
        assert node.handshakes == 0

    play(script)


def test_full_stream_leaves_calls_to_http(monkeypatch) -> None:
    monkeypatch.setattr(limits, "STREAM_CALLS", 2)

    async def script(node, client):
        stream = await opened(node, client)
        calls = [start(client, b"stream") for _ in range(3)]
        await stream.echo(2)
        assert [(await call).payload for call in calls] == [b"stream", b"stream", b"http"]

    play(script)


def test_stream_that_does_not_drain_leaves_calls_to_http() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        stream.transport.pause_reading()
        calls = [start(client, bytes(900_000)) for _ in range(50)]
        assert (await calls[-1]).payload == b"http"

    play(script)


@pytest.mark.parametrize(
    ("begin", "middle", "end"),
    [(b"\x81", b"\x7e", b"\x00\x01 "), (b"\x81\x03 ", b" ", b" "), (b"\x01\x01 ", b"\x8a\x00", b"\x80\x01 ")],
    ids=["header", "payload", "fragments"],
)
def test_slowly_arriving_message_leaves_new_calls_to_http(begin, middle, end, monkeypatch) -> None:
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now, time=time.time)
    monkeypatch.setattr(call_stream, "time", clock)

    async def script(node, client):
        await opened(node, client)
        stream = client._pools.existing().multiplexers[0].stream
        routes = []
        # The third step completes one message and starts the next, which restarts the timing.
        for received, seconds in [(begin, 0.06), (middle, 0.06), (end + begin, 0.06), (middle, 0.06), (end, 0.5)]:
            stream.get_buffer(-1)[: len(received)] = received
            stream.buffer_updated(len(received))
            clock.now += seconds
            tag = stream.last_tag
            call = start(client)
            while not call.done() and stream.last_tag == tag:
                await asyncio.sleep(0)
            routes.append(call.result().payload if call.done() else b"stream")
            call.cancel()
        assert routes == [b"stream", b"http", b"stream", b"http", b"stream"]

    play(script)


def test_connections_limits_concurrent_calls() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        first, cancelled, third = (start(client, number) for number in range(3))
        frame = await stream.next()
        with pytest.raises(NotExecuted, match="DEADLINE"):
            await start(client, timeout=0.05)
        stream.reply(frame.tag)
        cancelled.cancel()
        await first
        await stream.echo()
        assert (await third).value == 2

    play(script, connections=1)


def test_cancellation_is_sent_and_late_result_is_ignored() -> None:
    async def script(node, client):
        stream = None
        # The first call waits for the stream to open, and the second finds it open.
        for _ in range(2):
            call = start(client)
            stream = stream or await node.stream()
            tag = (await stream.next()).tag
            call.cancel()
            frame = await stream.next()
            assert (frame.tag, frame.cancel is not None) == (tag, True)
            stream.reply(tag)
        call = start(client, 7)
        await stream.echo()
        assert (await call).value == 7

    play(script)


@pytest.mark.parametrize(
    "handshake",
    [
        b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n",
        b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nsec-websocket-accept: wrong\r\n\r\n",
        b"SSH-2.0\r\n\r\n",
        b"",
        "swallow",
        "no ready",
    ],
)
def test_failed_handshake_falls_back_to_http_and_is_remembered(handshake, monkeypatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_WAIT", 0.05)
    monkeypatch.setattr(limits, "HANDSHAKE_RETRY", 60.0)

    async def script(node, client):
        node.handshake = handshake
        for _ in range(3):
            answers = await asyncio.gather(start(client), start(client))
            assert [answer.payload for answer in answers] == [b"http"] * 2
        assert node.handshakes == 1

    play(script)


def test_handshake_is_tried_again_later(monkeypatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_UNSUPPORTED_RETRY", 0.0)

    async def script(node, client):
        node.handshake = b"HTTP/1.1 404 Not Found\r\n\r\n"
        assert (await start(client)).payload == b"http"
        node.handshake = "accept"
        await opened(node, client)

    play(script)


def test_event_loops_share_knowledge_of_old_node() -> None:
    with http_node(lambda _: Answer()) as node:
        client = AsyncClient(node.url)
        for _ in range(3):
            asyncio.run(client.call("g", "a"))
        assert (node.handshakes, len(node.requests)) == (1, 3)


def test_multiplexing_can_be_turned_off() -> None:
    async def script(node, client):
        assert ((await start(client)).payload, node.handshakes) == (b"http", 0)

    play(script, multiplex=False)


def test_unreachable_node_costs_one_connection_attempt(monkeypatch) -> None:
    monkeypatch.setattr(limits, "CONNECT_TIMEOUT", 0.05)
    monkeypatch.setattr(limits, "ATTEMPTS", 1)
    attempts = []

    async def never_connects(*arguments, **_):
        attempts.append(arguments)
        await asyncio.Event().wait()

    async def script(_, client):
        monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", never_connects)
        with pytest.raises(NotExecuted, match="failed to connect"):
            await start(client)
        assert len(attempts) == 1

    play(script)


def test_declined_calls_move_to_new_stream_while_running_calls_finish(monkeypatch) -> None:
    monkeypatch.setattr(limits, "ATTEMPTS", 1)

    async def script(node, client):
        old = await opened(node, client)
        running, declined = start(client), start(client, 7)
        first, second = await old.next(), await old.next()
        old.fail(second.tag, SHUTTING_DOWN)
        new = await node.stream()
        await new.echo()
        assert (await declined).value == 7
        old.reply(first.tag)
        assert (await running).payload == b"stream"
        await old.closed.wait()
        unread = start(client, 8)
        await new.next()
        new.send(ENDED_BY_DRAIN)
        await (await node.stream()).echo()
        assert (await unread).value == 8

    play(script)


def test_resends_are_bounded(monkeypatch) -> None:
    monkeypatch.setattr(limits, "ATTEMPTS", 1)

    async def script(node, client):
        call = start(client)
        for _ in range(limits.RESENDS + 1):
            stream = await node.stream()
            stream.fail((await stream.next()).tag, SHUTTING_DOWN)
        with pytest.raises(NotExecuted, match="SHUTTING_DOWN"):
            await call

    play(script)


def test_calls_fail_over_to_other_node() -> None:
    async def run():
        with socket.socket() as reserved:
            reserved.bind(("127.0.0.1", 0))
            dead = f"http://127.0.0.1:{reserved.getsockname()[1]}"
            async with stream_node() as node, AsyncClient(dead, node.url) as client:
                calls = [start(client, number) for number in range(4)]
                await (await node.stream()).echo(4)
                assert [(await call).value for call in calls] == [0, 1, 2, 3]

    asyncio.run(run())


@pytest.mark.parametrize(
    "end",
    [
        lambda stream: stream.transport.abort(),
        lambda stream: stream.send({"error": {"reason": "UNAUTHENTICATED", "outcome": "NOT_EXECUTED"}}),
        lambda stream: stream.send({"error": {"reason": "SHUTTING_DOWN", "outcome": "UNKNOWN"}}),
        lambda stream: stream.send(b"\x08\x02\x12\x7f"),
        lambda stream: stream.transport.write(b"\x88\x02\x03\xe8"),
        lambda stream: stream.transport.write(b"\xff\x00"),
    ],
)
def test_any_other_end_leaves_outcome_unknown(end) -> None:
    async def script(node, client):
        stream = await opened(node, client)
        once, idempotent = start(client), start(client, idempotent=True)
        await stream.next()
        request_id = (await stream.next()).call.request_id
        end(stream)
        with pytest.raises(PerhapsExecuted):
            await once
        stream = await node.stream()
        frame = await stream.next()
        assert frame.call.request_id == request_id != ""
        stream.reply(frame.tag)
        await idempotent

    play(script)


def test_new_token_replaces_stream_after_its_calls(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "STREAM_REPLACE_INTERVAL", 0.0)
    file = tmp_path / "token"
    file.write_text("first")

    async def script(node, client):
        old = await opened(node, client)
        running = start(client)
        frame = await old.next()
        file.write_text("second")
        assert (await opened(node, client)).request.headers["authorization"] == "Bearer second"
        old.reply(frame.tag)
        await running
        await old.closed.wait()
        file.unlink()
        with pytest.raises(NotExecuted, match="failed to get a token"):
            await start(client)

    play(script, token_file=file)


def test_token_that_changes_with_each_call_uses_http(monkeypatch) -> None:
    monkeypatch.setattr(limits, "STREAM_REPLACE_INTERVAL", 60.0)
    tokens = iter("abc")

    async def script(node, client):
        await opened(node, client)
        for token in "bc":
            await start(client)
            assert f"Bearer {token}" in node.http_calls[-1]
        assert node.handshakes == 1

    play(script, token=lambda: next(tokens))


def test_call_that_may_outlast_token_uses_http() -> None:
    claims = base64.urlsafe_b64encode(json.dumps({"exp": time.time() + 600}).encode()).decode().rstrip("=")

    async def script(node, client):
        await opened(node, client)
        assert (await start(client, timeout=600)).payload == b"http"

    play(script, token=f"e30.{claims}.signature")


@pytest.mark.parametrize("responds", [True, False])
def test_silent_node_is_pinged_and_then_gets_no_new_calls(responds, monkeypatch) -> None:
    monkeypatch.setattr(limits, "STREAM_CHECK_INTERVAL", 0.01)
    monkeypatch.setattr(limits, "PONG_TIMEOUT", 20.0 if responds else 0.0)

    async def script(node, client):
        stream = await opened(node, client)
        pending = start(client)
        frame = await stream.next()
        monkeypatch.setattr(limits, "PING_AFTER", 0.0)
        assert await stream.next() == {"ping": {}}
        if responds:
            stream.send({"pong": {}})
            assert await stream.next() == {"ping": {}}
        else:
            monkeypatch.setattr(limits, "PING_AFTER", 60.0)
            # Timers run in order, so the stream's next check precedes the end of this sleep.
            await asyncio.sleep(0.05)
            await opened(node, client)
        stream.reply(frame.tag)
        assert (await pending).payload == b"stream"

    play(script)


def test_call_without_result_times_out() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        with pytest.raises(PerhapsExecuted, match="DEADLINE: timed out waiting"):
            await start(client, timeout=0.01)
        await stream.closed.wait()

    play(script)


def test_idle_stream_is_closed(monkeypatch) -> None:
    async def script(node, client):
        stream = await opened(node, client)
        monkeypatch.setattr(limits, "IDLE_TIMEOUT", 0.01)
        call = start(client)
        await stream.echo()
        await call
        await stream.closed.wait()
        monkeypatch.setattr(limits, "IDLE_TIMEOUT", 50.0)
        await opened(node, client)

    play(script)


@pytest.mark.parametrize("has_pending_call", [False, True])
@pytest.mark.parametrize("is_checked_first", [False, True])
def test_stream_is_replaced_after_the_process_was_frozen(monkeypatch, has_pending_call, is_checked_first) -> None:
    async def script(node, client):
        old = await opened(node, client)
        if has_pending_call:
            pending = start(client)
            frame = await old.next()
        # Only the wall clock advances while a machine is suspended.
        thawed = SimpleNamespace(monotonic=time.monotonic, time=lambda: time.time() + 2 * limits.IDLE_TIMEOUT)
        monkeypatch.setattr(call_stream, "time", thawed)
        if is_checked_first:
            await asyncio.sleep(2 * limits.STREAM_CHECK_INTERVAL)
        await opened(node, client)
        if has_pending_call:
            old.reply(frame.tag)
            await pending
        await old.closed.wait()

    play(script)


def test_closing_client_lets_calls_finish() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        call = start(client)
        frame = await stream.next()
        await client.close()
        stream.reply(frame.tag)
        await call
        await stream.closed.wait()
        assert stream.protocol.close_rcvd.code == 1000

    play(script)


def test_stream_closes_with_its_event_loop() -> None:
    async def script(node, client):
        thread = asyncio.create_task(asyncio.to_thread(asyncio.run, client.call("g", "a")))
        stream = await node.stream()
        await stream.echo()
        await thread
        await stream.closed.wait()

    play(script)


def test_compressed_reply_on_stream_is_decompressed() -> None:
    async def script(node, client):
        stream = await opened(node, client)
        call = start(client)
        metadata = {"rollcall-content-encoding": "gzip", "a": "b"}
        stream.reply((await stream.next()).tag, gzip.compress(b"text"), metadata=metadata)
        assert ((await call).payload, (await call).metadata) == (b"text", {"a": "b"})

    play(script)
