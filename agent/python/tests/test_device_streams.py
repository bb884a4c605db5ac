"""Tests a device's streamed replies against a mock node."""

import asyncio
import contextvars
import sqlite3
import threading
import time
from itertools import count

import pytest
from device_node import TIMEOUT, Node, Peer, node, play

from rollcall_gateway import Device, Reply
from rollcall_gateway._core import streams
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session.limits import STREAM_WINDOW_BYTES

ID = "0123456789abcdef" * 2
KEY = "rollcall-stream"
TAGS = count(100)


def in_thread(make):
    return make


def in_loop(make):
    async def handler():
        pieces = make()
        try:
            for piece in pieces:
                yield piece
        finally:
            pieces.close()

    return handler


def returned_by_coroutine(make):
    async def handler():
        return make()

    return handler


def returned_by_function(make):
    return lambda: in_loop(make)()


every_kind = pytest.mark.parametrize("kind", [in_thread, in_loop, returned_by_coroutine, returned_by_function])


def device_with(handler, name="work", capacity=1) -> Device:
    device = Device("board-1", group="boards", capacity=capacity)
    device.action(name)(handler)
    return device


def attached(device: Device, welcome=None, **options):
    """Runs the decorated script on the device's first connection."""

    def run(script):
        async def whole(mock: Node) -> None:
            peer = await mock.peer()
            peer.node = mock
            await peer.welcome(**(welcome or {}))
            await script(peer)

        play(device, whole, **options)

    return run


async def result(peer: Peer, tag: int) -> wire.Result:
    whole = await peer.expect(wire.Result, tag=tag)
    if not whole.error and whole.payload_bytes > len(whole.payload):
        await peer.send(wire.Credit(tag, whole.payload_bytes))
        while whole.payload_bytes > len(whole.payload):
            whole.payload += (await peer.expect(wire.Chunk, tag=tag)).data
    return whole


async def open_stream(peer: Peer, **more) -> wire.Result:
    await peer.call(1, "work", metadata={KEY: f"open {ID}"}, **more)
    opening = await result(peer, 1)
    assert opening.metadata[KEY] == f"more {ID}"
    # The frame must have arrived before the result.
    peer.frames.remove(wire.Streams(1))
    return opening


async def send_request(peer: Peer, control: str, action: str = "work", **more) -> int:
    tag = next(TAGS)
    await peer.call(tag, "rollcall.stream", metadata={KEY: control, f"{KEY}-action": action}, **more)
    return tag


async def request(peer: Peer, control: str, **more) -> wire.Result:
    return await result(peer, await send_request(peer, control, **more))


async def read_all(peer: Peer) -> tuple[bytes, wire.Result]:
    data = b""
    for part in count():
        reply = await request(peer, f"read {ID} {part} {part} 999999")
        data += reply.payload
        if reply.metadata.get(KEY) != "data":
            break
    return data, reply


async def silent():
    yield b""
    await asyncio.Event().wait()


@every_kind
@pytest.mark.parametrize(
    ("pieces", "content_type", "expected"),
    [
        ([b"a", "ü", {"n": 1}], "application/octet-stream", 'aü{"n":1}\n'),
        (["", "a\n", memoryview(b"b")], "text/plain; charset=utf-8", "a\nb"),
        ([["a\nb"], None, 0], "application/x-ndjson", '["a\\nb"]\nnull\n0\n'),
    ],
)
def test_pieces_are_streamed_or_collected(kind, pieces, content_type, expected) -> None:
    @attached(device_with(kind(lambda: (piece for piece in pieces))))
    async def _(peer: Peer) -> None:
        assert peer.hello.streams
        opening = await open_stream(peer)
        rest, end = await read_all(peer)
        assert (opening.content_type, (opening.payload + rest).decode()) == (content_type, expected)
        assert end.metadata == {KEY: "last"}
        assert (await request(peer, f"close {ID}")).metadata == {KEY: "done"}
        assert peer.frames == [wire.Streams(0)]
        idempotent = {"metadata": {KEY: f"open {ID}"}, "idempotent": True, "request_id": "r"}
        for tag, more in enumerate([{}, {"metadata": {KEY: "open"}}, idempotent], 2):
            await peer.call(tag, "work", **more)
            whole = await result(peer, tag)
            assert (whole.content_type, whole.payload.decode(), whole.metadata) == (content_type, expected, {})


def test_reply_sets_media_type_charset_and_metadata() -> None:
    media_type = "text/event-stream; charset=utf-16"

    @attached(device_with(lambda _, call: Reply((c for c in "aü"), media_type, call.metadata | {"unit": "row"})))
    async def _(peer: Peer) -> None:
        opening = await open_stream(peer)
        assert (opening.content_type, opening.metadata) == (media_type, {"unit": "row", KEY: f"more {ID}"})
        assert (opening.payload + (await read_all(peer))[0]).decode("utf-16") == "aü"


@every_kind
def test_generator_without_pieces_sends_ordinary_result(kind) -> None:
    @attached(device_with(kind(lambda: (piece for piece in ()))))
    async def _(peer: Peer) -> None:
        await peer.call(1, "work", metadata={KEY: f"open {ID}"})
        assert await result(peer, 1) == wire.Result(1, b"t1", 1)
        assert peer.frames == []


def test_handler_does_not_see_control_value() -> None:
    @attached(device_with(lambda _, call: call.metadata))
    async def _(peer: Peer) -> None:
        await peer.call(1, "work", metadata={KEY: f"open {ID}", "a": "b"})
        assert (await result(peer, 1)).payload == b'{"a":"b"}'


@every_kind
def test_reused_bytearray_is_copied(kind) -> None:
    def pieces():
        buffer = bytearray()
        for number in range(200):
            buffer[:] = bytes([number]) * 5_000
            yield buffer

    @attached(device_with(kind(pieces)))
    async def _(peer: Peer) -> None:
        data = (await open_stream(peer)).payload + (await read_all(peer))[0]
        assert data == b"".join(bytes([number]) * 5_000 for number in range(200))


@every_kind
@pytest.mark.parametrize(("last", "message"), [(lambda: 1 / 0, "ZeroDivisionError"), (lambda: Reply(b""), "yield")])
def test_failure_is_reported_after_earlier_output(kind, last, message) -> None:
    def pieces():
        yield b"x" * 100_000
        yield last()

    @attached(device_with(kind(pieces)))
    async def _(peer: Peer) -> None:
        opening = await open_stream(peer)
        rest, end = await read_all(peer)
        assert (len(opening.payload), len(rest)) == (8_192, 100_000 - 8_192)
        assert message in end.error.message


@pytest.mark.parametrize("kind", [in_thread, returned_by_coroutine])
def test_plain_generator_keeps_its_thread_and_context(kind) -> None:
    variable, cleaned_up = contextvars.ContextVar("variable"), []

    def rows():
        database, token = sqlite3.connect(":memory:"), variable.set(1)
        try:
            while True:
                yield database.execute("select zeroblob(100000)").fetchone()[0]
        finally:
            database.close()
            variable.reset(token)
            cleaned_up.append(threading.current_thread().name)

    @attached(device_with(kind(rows)))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        for part in range(12):
            assert (await request(peer, f"read {ID} {part} {part} 999999")).payload
        await request(peer, f"close {ID}")
        await peer.expect(wire.Streams, open=0)
        assert cleaned_up == ["rollcall-handler"]


class Endless:
    """A generator function that never blocks or ends."""

    def __init__(self, piece: bytes) -> None:
        self.piece, self.produced, self.is_closed = piece, 0, False

    def __call__(self):
        try:
            while True:
                self.produced += len(self.piece)
                yield self.piece
        finally:
            self.is_closed = True

    async def until_produced(self, size: int) -> None:
        while self.produced < size:
            await asyncio.sleep(0.005)


@every_kind
def test_collection_stops_at_payload_limit(kind) -> None:
    endless = Endless(b"x" * 100)

    @attached(device_with(kind(endless)), {"max_payload_bytes": 1_000})
    async def _(peer: Peer) -> None:
        await peer.call(1, "work")
        failure = await result(peer, 1)
        assert (failure.payload, failure.payload_bytes, bool(failure.error)) == (b"", 1_100, True)
        assert (endless.produced, endless.is_closed) == (1_100, True)


@every_kind
def test_handler_pauses_until_output_is_acknowledged(kind) -> None:
    piece = 256 * 1024
    endless = Endless(bytes(piece))

    @attached(device_with(kind(endless)))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        await asyncio.wait_for(endless.until_produced(STREAM_WINDOW_BYTES), TIMEOUT)
        for _ in range(3):
            await request(peer, f"read {ID} 0 0 {2 * piece}")
        assert endless.produced <= STREAM_WINDOW_BYTES + piece
        await peer.call(2, "rollcall.health")
        assert (await result(peer, 2)).error is None
        await request(peer, f"read {ID} 1 1 1")
        await asyncio.wait_for(endless.until_produced(STREAM_WINDOW_BYTES + 2 * piece), TIMEOUT)


@every_kind
@pytest.mark.parametrize("piece", [b"", bytes(STREAM_WINDOW_BYTES)], ids=["busy", "paused"])
@pytest.mark.parametrize("cause", ["close", "cancel", "cancel by token", "expiry"])
def test_closing_runs_finally_and_frees_capacity(kind, piece, cause, monkeypatch) -> None:
    endless = Endless(piece)
    if cause == "expiry":
        monkeypatch.setattr(streams, "STREAM_IDLE", 0.01)

    @attached(device_with(kind(endless)))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        if cause == "close":
            await request(peer, f"close {ID}")
        elif cause != "expiry":
            await peer.send(wire.Cancel(1) if cause == "cancel" else wire.Cancel(0, b"t1"))
        await peer.expect(wire.Streams, open=0)
        assert endless.is_closed
        assert (await request(peer, f"keep {ID}")).metadata == {KEY: "gone"}


def test_stream_uses_capacity_until_its_handler_has_stopped() -> None:
    released = threading.Event()

    def blocked():
        try:
            yield b""
        finally:
            released.wait(TIMEOUT)

    @attached(device_with(blocked))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        assert (await request(peer, f"close {ID}")).metadata == {KEY: "done"}
        await peer.call(2, "work")
        await peer.expect(wire.Refused, tag=2, reason=wire.RefusedReason.BUSY)
        assert peer.frames == []
        released.set()
        await peer.expect(wire.Streams, open=0)
        await peer.call(3, "work")
        assert (await result(peer, 3)).error is None


def test_invalid_requests_do_not_reach_wildcard_handler() -> None:
    runs = []

    @attached(device_with(lambda: runs.append(1) or silent(), "*"))
    async def _(peer: Peer) -> None:
        await peer.call(2, "work", metadata={KEY: f"tunnel {ID}"})
        await peer.expect(wire.Refused, tag=2, reason=wire.RefusedReason.ACTION_UNKNOWN)
        await peer.call(3, "rollcall.stream")
        assert "malformed" in (await result(peer, 3)).error.message
        await open_stream(peer)
        for control, message in (
            (f"write {ID} 0", "tunnel"),
            (f"open {ID}", "malformed"),
            (f"read {ID} 1 1 1", "order"),
        ):
            assert message in (await request(peer, control)).error.message
        assert (await request(peer, f"close {ID}", action="other")).metadata == {KEY: "gone"}
        assert (await request(peer, f"keep {ID}")).metadata == {KEY: "done"}
        assert runs == [1]


def test_held_read_ends_with_wait_cancel_or_close_and_outlasts_call_deadline(monkeypatch) -> None:
    monkeypatch.setattr("rollcall_gateway._session.stream_buffer.STREAM_WAIT", 3 * TIMEOUT)
    monkeypatch.setattr("rollcall_gateway._core.limits.DEADLINE_SLACK", 0)

    @attached(device_with(silent))
    async def _(peer: Peer) -> None:
        await open_stream(peer, remaining=0.05)
        assert (await request(peer, f"read {ID} 0 0 9", remaining=0.2)).metadata == {KEY: "wait"}
        tag = await send_request(peer, f"read {ID} 0 0 9", remaining=None)
        await peer.send(wire.Cancel(tag))
        await peer.expect(wire.Cancelled, tag=tag)
        tag = await send_request(peer, f"read {ID} 0 0 9", remaining=None)
        await request(peer, f"close {ID}")
        assert (await result(peer, tag)).metadata == {KEY: "gone"}


def test_stream_continues_after_reconnect() -> None:
    @attached(device_with(lambda: (piece for piece in [bytes(8_192) + b"abcd"])))
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        assert (await request(peer, f"read {ID} 0 0 2")).payload == b"ab"
        peer.socket.transport.abort()
        peer = await peer.node.peer()
        attach = await peer.welcome()
        assert (attach.running, attach.finished, attach.gone) == ([], [b"t1"], [])
        await peer.expect(wire.Streams, open=1)
        assert (await read_all(peer))[0] == b"abcd"


@pytest.mark.parametrize("grace", [0, 3 * TIMEOUT])
def test_stopping_device_serves_streams_for_its_grace_period(grace) -> None:
    device = device_with(silent)

    @attached(device, grace=grace)
    async def _(peer: Peer) -> None:
        await open_stream(peer)
        held = await send_request(peer, f"read {ID} 0 0 9")
        await request(peer, f"keep {ID}")
        device.stop()
        if grace:
            await peer.call(2, "work")
            await peer.expect(wire.Refused, tag=2, reason=wire.RefusedReason.STOPPING)
            assert (await request(peer, f"close {ID}")).metadata == {KEY: "done"}
        assert (await result(peer, held)).metadata == {KEY: "gone"}
        await peer.expect(wire.Detach)


async def stop_during_stream(handler, how: str) -> None:
    """Opens a stream, stops its device, and returns as soon as `serve` has ended."""
    device = device_with(handler)
    async with node() as mock:
        serving = asyncio.create_task(device.serve(mock.url, grace=0))
        peer = await mock.peer()
        await peer.welcome()
        await open_stream(peer)
        if how == "stop":
            device.stop()
        else:
            # `asyncio.run` cancels all remaining tasks in an arbitrary order.
            if how == "cancel all":
                (run,) = device._worker._handlers._running.values()
                run.task.cancel()
                await asyncio.wait([run.task])
            serving.cancel()
        assert (await asyncio.wait([serving], timeout=TIMEOUT))[0]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("how", ["stop", "cancel", "cancel all"])
def test_serve_waits_for_finally_blocks(is_async, how, monkeypatch) -> None:
    monkeypatch.setattr("rollcall_gateway._core.limits.CLEANUP_TIMEOUT", 3 * TIMEOUT)
    cleaned_up = threading.Event()

    # The delays stand for slow cleanup. The test passes however long they take.
    def plain():
        try:
            while True:
                yield bytes(STREAM_WINDOW_BYTES)
        finally:
            time.sleep(0.1)
            cleaned_up.set()

    async def asynchronous():
        try:
            while True:
                yield bytes(STREAM_WINDOW_BYTES)
        finally:
            await asyncio.sleep(0.1)
            cleaned_up.set()

    asyncio.run(stop_during_stream(asynchronous if is_async else plain, how))
    assert cleaned_up.is_set()


def test_serve_abandons_generator_that_hangs(monkeypatch) -> None:
    monkeypatch.setattr("rollcall_gateway._core.limits.CLEANUP_TIMEOUT", 0.01)
    released = threading.Event()

    def hangs():
        yield b""
        released.wait(2 * TIMEOUT)

    asyncio.run(stop_during_stream(hangs, "stop"))
    released.set()
