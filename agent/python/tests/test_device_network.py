"""Tests flow control windows, heartbeats, unprompted `Pong` frames (signs of life) and the order of results."""

import asyncio
import select
import socket

import pytest
from device_node import TIMEOUT, Node, play
from websockets.server import ServerProtocol

from rollcall_gateway import Device, DeviceRefused
from rollcall_gateway._core import events as ev
from rollcall_gateway._core import limits
from rollcall_gateway._core.connections import Session
from rollcall_gateway._core.core import Core
from rollcall_gateway._session import messages as wire


def echoing(**options) -> Device:
    device = Device("d", group="g", **options)

    @device.action
    async def echo(value):
        return value

    return device


def test_payloads_within_windows_need_no_credit() -> None:
    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome(chunk_bytes=10)
        assert (peer.hello.window_bytes, peer.hello.heartbeat_interval) == (4 * 1024 * 1024, None)
        await peer.send(wire.Window(10), slot=0)
        await peer.call(1, "echo", b"a" * 10, payload_bytes=20)
        await peer.send(wire.Chunk(1, b"b" * 10, last=True))
        await peer.expect(wire.Result, tag=1, payload=b"a" * 10)
        await peer.expect(wire.Chunk, tag=1, data=b"b" * 10, last=True)

    play(echoing(), script)


@pytest.mark.skipif(not hasattr(socket, "TCP_NOTSENT_LOWAT"), reason="NOT RUN: the platform buffers unsent data")
def test_small_result_overtakes_large_one_on_stalled_link() -> None:
    device, was_called = echoing(), asyncio.Event()
    device.action("large")(lambda: bytes(10_000_000))

    @device.action
    async def small() -> None:
        was_called.set()

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        peer.socket.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        await peer.welcome()
        await peer.send(wire.Window(10_000_000), slot=0)
        await peer.call(1, "large")
        # The mock stops reading when 16 messages, about 1 MB, are unconsumed.
        await peer.expect(wire.Result, tag=1)
        await peer.call(2, "small")
        await was_called.wait()
        await peer.expect(wire.Result, tag=2)
        assert len(peer.frames) < 35
        await peer.expect(wire.Chunk, tag=1, last=True)

    play(device, script)


def test_heartbeat_is_requested() -> None:
    async def script(mock: Node) -> None:
        await (await mock.peer()).expect(wire.Hello, heartbeat_interval=300.0)

    play(echoing(), script, heartbeat=300)


@pytest.mark.parametrize("heartbeat", [0, -1, "5m", True, float("nan")])
def test_invalid_heartbeat_is_rejected(heartbeat) -> None:
    with pytest.raises((TypeError, ValueError), match="heartbeat must"):
        asyncio.run(asyncio.wait_for(echoing().serve("ws://127.0.0.1:1", heartbeat=heartbeat), TIMEOUT))


def test_long_heartbeat_sets_timeout_and_retention() -> None:
    core = Core(7, ["ws://a:1"], Session("", "d", wire.Profile(actions=["work"], capacity=1)))

    def connect(connection: int, now: float) -> wire.Attach:
        core.handle(ev.Tick(), now, 0.5)
        core.handle(ev.Connected(connection), now, 0.5)
        effects = core.handle(ev.Received(connection, 0, wire.Welcome(1, "n", "k", 300.0)), now, 0.5)
        core.handle(ev.Received(connection, 1, wire.Attached("k", 1)), now, 0.5)
        return next(effect.body for effect in effects if isinstance(effect, ev.Send))

    connect(1, 0.0)
    call = wire.Call(1, b"t1", 1, "work")
    assert core.plain.admit(1, call, 10.0)
    assert core.plain.finish(call, b"done", "", 10.0)
    assert core.handle(ev.Tick(), 609.0, 0.5) == []
    assert core.wake_at() == 610.0
    assert ev.Drop(1) in core.handle(ev.Tick(), 610.0, 0.5)
    attach = connect(2, 900.0)
    assert (attach.finished, attach.lists_all) == ([b"t1"], True)


def test_sign_of_life_is_written_before_handler_can_block() -> None:
    device, sockets = Device("d", group="g"), []

    @device.action
    async def blocks() -> bool:
        # The mock node shares the blocked event loop, so the frame is still in its socket.
        return bool(select.select(sockets, [], [], TIMEOUT / 2)[0])

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        sockets.append(peer.socket.transport.get_extra_info("socket"))
        await peer.welcome()
        await peer.call(1, "blocks")
        assert ((await peer.expect(wire.Result, tag=1)).payload, peer.signs_of_life) == (b"true", 1)

    play(device, script)


@pytest.mark.parametrize(("prompt", "active", "expected"), [(60.0, 60.0, 1), (-1.0, 60.0, 3), (60.0, -1.0, 3)])
def test_only_prompt_action_on_active_connection_skips_sign_of_life(prompt, active, expected, monkeypatch) -> None:
    monkeypatch.setattr(limits, "SLOW_HANDLER_THRESHOLD", prompt)
    monkeypatch.setattr(limits, "IDLE_THRESHOLD", active)

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        for tag in (1, 2, 3):
            await peer.call(tag, "echo")
            await peer.expect(wire.Result, tag=tag)
        assert peer.signs_of_life == expected

    play(echoing(), script)


def test_event_precedes_reply_of_its_handler() -> None:
    device = Device("d", group="g")

    @device.action
    async def emits() -> None:
        device.emit("door")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        await peer.call(1, "emits")
        await peer.expect(wire.Result, tag=1)
        assert peer.frames == [wire.Event("door", number=1)]

    play(device, script)


def test_frame_that_arrives_with_handshake_is_handled() -> None:
    async def reject(reader, writer) -> None:
        protocol = ServerProtocol(subprotocols=["rollcall.device.v1"])
        protocol.receive_data(await reader.readuntil(b"\r\n\r\n"))
        protocol.send_response(protocol.accept(protocol.events_received()[0]))
        protocol.send_binary(wire.encode_frame(wire.FROM_NODE, 0, wire.GoAway(wire.CloseCode.VERSION)))
        writer.write(b"".join(protocol.data_to_send()))
        writer.close()

    async def run() -> None:
        async with await asyncio.start_server(reject, "127.0.0.1", 0) as server:
            with pytest.raises(DeviceRefused, match="VERSION"):
                await echoing().serve(f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}")

    asyncio.run(asyncio.wait_for(run(), TIMEOUT))


def test_websocket_ping_gets_pong() -> None:
    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        assert await asyncio.wait_for(await peer.socket.ping(b"anyone"), TIMEOUT) >= 0

    play(echoing(), script)
