"""Tests device events and `Started` notifications."""

import asyncio
import threading

import pytest
from device_node import Node, play

from rollcall_gateway import Device
from rollcall_gateway._core import limits
from rollcall_gateway._session import messages as wire


def test_emit_sends_event_from_any_thread() -> None:
    device = Device("board-1", group="boards")

    @device.action
    def look() -> bool:
        assert threading.current_thread() is not threading.main_thread()
        return device.emit("door", b"<p>", content_type="text/html")

    async def script(mock: Node) -> None:
        assert not device.emit("door"), "event should be dropped before the device connects"
        peer = await mock.peer()
        await peer.welcome()
        while not device.is_attached:
            await asyncio.sleep(0)
        assert device.emit("door", {"open": True})
        assert await peer.expect(wire.Event) == wire.Event("door", b'{"open":true}', "application/json", 1)
        await peer.call(1, "look")
        assert await peer.expect(wire.Event) == wire.Event("door", b"<p>", "text/html", 2)
        assert (await peer.expect(wire.Result)).payload == b"true"

    play(device, script)
    assert not device.emit("door"), "event should be dropped after the device stops"


def test_emit_returns_false_when_event_is_dropped(monkeypatch) -> None:
    monkeypatch.setattr(limits, "KEPT_EVENT_BYTES", 10_000)
    monkeypatch.setattr(limits, "EVENT_ACK_BYTES", 1_000)
    device = Device("board-1", group="boards")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        while not device.is_attached:
            await asyncio.sleep(0)
        # Nothing is written until the event loop runs.
        assert [device.emit("log", bytes(4_000)) for _ in range(3)] == [True, False, False]
        await peer.expect(wire.Event)
        assert not device.emit("log", bytes(4_000)), "the event should be kept until it is acknowledged"
        # The mock acknowledges while it waits for a frame.
        await peer.send(wire.Ping(1), slot=0)
        await peer.expect(wire.Pong)
        while not device.emit("log", bytes(4_000)):
            await asyncio.sleep(0)

    play(device, script)


def test_emit_rejects_invalid_topics_and_oversized_events() -> None:
    device = Device("board-1", group="boards")
    for topic in ("", "rollcall.connected", "é" * 65):
        with pytest.raises(ValueError, match="invalid topic"):
            device.emit(topic)
    with pytest.raises(ValueError, match="at most 65536 bytes"):
        device.emit("door", bytes(65_537))
    for media_type in ("t" * 513, "é" * 257):
        with pytest.raises(ValueError, match="at most 512 bytes"):
            device.emit("door", b"<p>", content_type=media_type)


def test_started_is_sent_only_when_requested() -> None:
    device, released = Device("board-1", group="boards"), asyncio.Event()

    @device.action
    async def waits() -> None:
        await released.wait()

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        same = {"idempotent": True, "request_id": "r"}
        await peer.call(1, "waits", **same, report_start=True)
        await peer.expect(wire.Started, tag=1)
        # A call that joins the execution also gets `Started`, but only if it requested it.
        await peer.call(2, "waits", **same)
        await peer.call(3, "waits", **same, report_start=True)
        await peer.expect(wire.Started, tag=3)
        released.set()
        for tag in (1, 2, 3):
            await peer.expect(wire.Result, tag=tag)
        await peer.call(4, "waits", **same, report_start=True)
        await peer.expect(wire.Result, tag=4)
        assert not peer.frames

    play(device, script)


def test_unacknowledged_events_are_resent_after_a_resume_and_reported_as_a_gap_otherwise() -> None:
    device = Device("board-1", group="boards")

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        while not device.emit("arrives"):
            await asyncio.sleep(0)
        assert device.emit("is lost")
        await peer.expect(wire.Event, name="is lost")
        for next_event, expected in [(2, wire.Event("is lost", number=3)), (0, wire.Event(number=4, gap=True))]:
            peer.socket.transport.abort()
            peer = await mock.peer()
            await peer.welcome(resumed=next_event > 0, next_event=next_event)
            assert await peer.expect(wire.Event) == expected

    play(device, script)
