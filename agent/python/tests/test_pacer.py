"""Tests the pacer on a simulated link with an unlimited buffer."""

from collections import deque

import pytest
from device_node import Node, play

from rollcall_gateway import Device
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session import pacer
from rollcall_gateway._session.result_queue import ResultQueue

KIB = 1024
MIB = 1024 * KIB
CLOCK_OFFSET = 86_400


class Link:
    """A pacer and its queue. `ack_queue` is how long an `Ack` waits behind a large call."""

    def __init__(self, round_trip) -> None:
        self.pacer, self.queue, self.now = pacer.Pacer(), ResultQueue(), 0.0
        self.queue.set_window(1 << 32)
        self.round_trip, self.ack_queue = round_trip, 0

    def reply(self, tag, size) -> None:
        self.queue.push_result(1, None, wire.Result(tag=tag, payload=bytes(size), payload_bytes=size))

    def sizes(self):
        """Sends all that the pacer allows. Yields the size of each part, and 0 for an `AckRequest`."""
        while frame := self.pacer.pop(self.queue, self.now):
            yield len(getattr(frame.body, "data", b"") or getattr(frame.body, "payload", b""))

    def upload(self, size, rate, later_round_trip=None):
        """Delivers a result at `rate` KiB/s. Returns the longest delay in the link's buffer, and its idle time."""
        arrivals, start, idle_at, longest = deque(), self.now, self.now, 0.0
        self.reply(1, size)
        while True:
            if later_round_trip and self.now > start + 2:
                self.round_trip = later_round_trip
            for part in self.sizes():
                idle_at = max(idle_at, self.now) + part / KIB / rate
                if not part:
                    arrivals.append(idle_at + self.round_trip / 2)
            longest = max(longest, idle_at - self.now)
            if not arrivals:
                assert not self.queue.has_parts
                return longest, round(idle_at - start - size / KIB / rate, 6)
            arrival = arrivals.popleft()
            self.now = arrival + self.round_trip / 2 + self.ack_queue
            if self.ack_queue:
                self.pacer.call_chunk_received()
            assert self.pacer.acknowledge(arrival + CLOCK_OFFSET, self.now)


@pytest.mark.parametrize(("rate", "round_trip", "first", "later"), [(4, 0.6, 9, 5), (32, 0.4, 3, 3), (256, 0.1, 2, 2)])
def test_slow_link_stays_busy_and_its_buffer_short(rate, round_trip, first, later) -> None:
    link = Link(round_trip)
    for max_delay in (first, later):
        delay, idle = link.upload(MIB, rate)
        assert delay < max_delay
        assert idle < 40 / rate


@pytest.mark.parametrize("round_trip", [0.001, 0.1, 0.6, 2])
def test_fast_link_is_measured_in_one_round_trip_however_distant(round_trip) -> None:
    link = Link(round_trip)
    assert link.upload(1_000_000, 100_000)[1] <= round_trip
    link.upload(64 * MIB, 10_000)
    assert link.upload(16 * MIB, 10_000)[1] == 0


def test_limit_follows_the_rate_of_the_link() -> None:
    link = Link(0.1)
    link.upload(16 * MIB, 10_000)
    link.upload(16 * MIB, 32)
    assert link.upload(MIB, 32)[0] < 2
    assert link.upload(16 * MIB, 1_000)[1] <= link.round_trip


def test_limit_starts_again_after_a_pause() -> None:
    link = Link(0.1)
    link.upload(16 * MIB, 10_000)
    link.now += pacer.RESTART_DELAY
    assert link.upload(MIB, 4)[0] < 9


def test_longer_round_trip_is_not_taken_for_a_slow_link() -> None:
    link = Link(0.02)
    assert link.upload(4 * MIB, 100, later_round_trip=2)[1] < 4 * link.round_trip


@pytest.mark.parametrize(("size", "rate"), [(16 * MIB, 256), (MIB, 16)])
def test_large_call_neither_slows_a_fast_link_nor_floods_a_slow_one(size, rate) -> None:
    link = Link(0.1)
    link.upload(70 * KIB, rate)
    link.ack_queue = 4
    delay, idle = link.upload(size, rate)
    assert delay < 9
    assert idle < 2 * link.ack_queue


@pytest.mark.parametrize(("wait", "expected"), [(0, MIB + 10), (1, 10)])
def test_overdue_acknowledgement_holds_back_only_large_results(wait, expected) -> None:
    link = Link(0.1)
    link.upload(16 * MIB, 10_000)
    link.reply(1, 70 * KIB)
    assert sum(link.sizes()) == 70 * KIB
    link.now += wait
    link.reply(2, MIB)
    link.reply(3, 10)
    assert sum(link.sizes()) == expected


def test_acknowledgements_of_results_are_not_taken_for_those_of_probes() -> None:
    link = Link(0.1)
    link.queue.request_ack()
    assert list(link.sizes()) == [0]
    link.reply(1, MIB)
    assert sum(link.sizes()) < 48 * KIB
    assert [link.pacer.acknowledge(0, link.now) for _ in range(2)] == [False, True]


def test_device_sends_a_large_result_as_acknowledgements_arrive() -> None:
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
            return isinstance(frame, wire.Chunk) and frame.last

        peer.acknowledges = False
        await peer.welcome()
        await peer.send(wire.Window(1 << 30), slot=0)
        await peer.call(1, "large")
        await peer.expect(wire.Result, tag=1)
        await peer.call(2, "small")
        await peer.expect(wire.Result, tag=2)
        await peer.send(wire.AckRequest(), slot=0)
        assert (await peer.expect(wire.Ack)).clock_millis > 0
        assert not any(map(is_end, peer.frames))
        while not is_end(frame := await peer.expect(object)):
            if isinstance(frame, wire.AckRequest):
                await peer.send(wire.Ack(), slot=0)

    play(device, script)
