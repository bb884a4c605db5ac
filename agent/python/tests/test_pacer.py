"""Tests the pacer on a simulated link whose TCP keeps growing its window."""

from collections import deque

import pytest
from device_node import Node, play

from rollcall_gateway import Device
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session import pacer
from rollcall_gateway._session.result_queue import ResultQueue

KIB = 1024
TICK = 0.01


class Link:
    """A pacer and its queue. The socket accepts twice as much as the link delivers, as in slow start."""

    def __init__(self, round_trip) -> None:
        self.pacer, self.queue, self.now, self.round_trip = pacer.Pacer(), ResultQueue(), 0.0, round_trip

    def reply(self, tag, size) -> None:
        self.queue.push_result(1, None, wire.Result(tag=tag, payload=bytes(size), payload_bytes=size))

    def pop(self):
        frame = self.pacer.pop(self.queue, self.now)
        return frame.body if frame else None

    def upload(self, size, rate):
        """Delivers a result at `rate` KiB/s. Returns the longest delay in the link's queue, and its idle time."""
        acks, idle_at, writable_at, longest, idle = deque(), self.now, self.now, 0.0, 0.0
        self.reply(1, size)
        while self.queue.has_parts or acks:
            while acks and acks[0] <= self.now:
                acks.popleft()
                assert self.pacer.acknowledge(self.now)
            while writable_at < self.now + TICK and (body := self.pop()) is not None:
                if isinstance(body, wire.AckRequest):
                    acks.append(max(idle_at, self.now) + self.round_trip)
                    continue
                time = len(body.data if isinstance(body, wire.Chunk) else body.payload) / KIB / rate
                idle += max(self.now - idle_at, 0)
                idle_at = max(idle_at, self.now) + time
                writable_at = max(writable_at, self.now) + time / 2
                longest = max(longest, idle_at - self.now)
            self.now += TICK
        return longest, idle


def late() -> Link:
    link = Link(0.1)
    link.upload(128 * KIB, 1_000)
    link.now += pacer.PROBE_INTERVAL
    link.reply(1, 1024 * KIB)
    assert all(link.pop() is not None for _ in range(3))
    link.now += 1
    return link


@pytest.mark.parametrize("rate", [32, 128])
def test_slow_link_stays_busy_and_its_queue_short(rate) -> None:
    delay, idle = Link(0.1).upload(2048 * KIB, rate)
    assert delay < 128 / rate + 2
    assert idle < 2048 / rate / 50


@pytest.mark.parametrize("round_trip", [0.001, 0.1, 2])
def test_fast_link_stays_busy_however_distant(round_trip) -> None:
    assert Link(round_trip).upload(16_384 * KIB, 1_000)[1] < 0.5


def test_limit_ends_when_a_slow_link_becomes_fast() -> None:
    link = Link(0.1)
    link.upload(512 * KIB, 32)
    assert link.upload(16_384 * KIB, 1_000)[1] < 1


@pytest.mark.parametrize(("pause", "max_idle"), [(pacer.MEASUREMENT_INTERVAL, 1), (0, 30)])
def test_longer_round_trip_is_not_taken_for_a_slow_link_for_long(pause, max_idle) -> None:
    link = Link(0.02)
    link.upload(128 * KIB, 1_000)
    link.now += pause
    link.round_trip = 1.5
    assert link.upload(16_384 * KIB, 1_000)[1] < max_idle


def test_late_acknowledgement_holds_back_only_large_results() -> None:
    link = late()
    link.reply(2, 10)
    assert (link.pop(), link.pop().tag, link.pop()) == (wire.AckRequest(), 2, None)


def test_acknowledgement_behind_a_large_call_is_not_late() -> None:
    link = late()
    link.pacer.call_chunk_received(link.now)
    assert isinstance(link.pop(), wire.Chunk)


def test_acknowledgements_of_results_are_not_taken_for_those_of_probes() -> None:
    link = Link(0.1)
    for _ in range(2):
        link.reply(1, 70 * KIB)
        link.queue.request_ack()
        while link.pop() is not None:
            pass
        link.now += pacer.PROBE_INTERVAL
    assert [link.pacer.acknowledge(link.now) for _ in range(6)] == [True, True, False, True, False, False]


def test_device_sends_a_large_result_as_late_acknowledgements_arrive(monkeypatch) -> None:
    # Every `Ack` is late.
    monkeypatch.setattr(pacer, "QUEUE_DELAY", -1)
    monkeypatch.setattr(pacer, "ROUND_TRIPS", 1e-9)
    device = Device("d", group="g", capacity=4)

    @device.action
    async def large() -> bytes:
        return bytes(200 * KIB)

    @device.action
    async def small() -> bytes:
        return b""

    async def script(mock: Node) -> None:
        peer = await mock.peer()

        def is_end(frame) -> bool:
            return isinstance(frame, wire.Chunk) and frame.tag == 2 and frame.last

        await peer.welcome(acks=True, credit=False)
        await peer.call(1, "large")
        await peer.expect(wire.Result, tag=1)
        await peer.expect(wire.AckRequest)
        await peer.send(wire.Ack(), slot=0)
        await peer.call(2, "large")
        await peer.call(3, "small")
        await peer.expect(wire.Result, tag=3)
        await peer.send(wire.Ping(1), slot=0)
        await peer.expect(wire.Pong, number=1)
        assert not any(map(is_end, peer.frames))
        while not is_end(frame := await peer.expect(object)):
            if isinstance(frame, wire.AckRequest):
                await peer.send(wire.Ack(), slot=0)

    play(device, script)
