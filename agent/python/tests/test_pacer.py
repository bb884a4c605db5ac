"""Tests the pacer, mostly with the script that all device libraries share."""

import math
from collections import deque

import scripts
from device_node import Node, play

from rollcall_gateway import Device
from rollcall_gateway._session import messages as wire
from rollcall_gateway._session.pacer import Pacer
from rollcall_gateway._session.result_queue import ResultQueue

KIB = 1024
CLOCK_OFFSET = 86_400_000


class Link:
    """The simulated link of `pacer.txt`, with a method for each input. Times are in milliseconds."""

    def __init__(self) -> None:
        self.connect()

    def connect(self) -> None:
        self.pacer, self.queue = Pacer(), ResultQueue()
        self.queue.set_window(1 << 32)
        self.now = self.ack_delay = self.bytes = self.probes = 0
        self.rate = self.round_trip = 1
        #: When the link's buffer will be empty, in microseconds.
        self.empty_at = 0
        #: For each pending probe: when it reaches the node, and when its `Ack` returns.
        self.acks = deque()

    def link(self, rate, round_trip) -> None:
        self.rate, self.round_trip = rate, round_trip

    def call(self, delay) -> None:
        self.ack_delay = delay

    def reply(self, size) -> None:
        self.queue.push_result(1, None, wire.Result(tag=1, payload=bytes(size), payload_bytes=size))

    def pause(self, time) -> None:
        self.now += time

    def finish(self) -> str:
        return self.run(math.inf)

    def run(self, time) -> str:
        start, longest_queue = self.now, 0
        self.bytes = self.probes = 0
        while True:
            self.send()
            longest_queue = max(longest_queue, math.ceil(self.empty_at / 1000) - self.now)
            if not self.acks or self.acks[0][1] > start + time:
                break
            arrival, at = self.acks.popleft()
            self.now = max(self.now, at)
            if self.ack_delay:
                self.pacer.call_chunk_received()
            assert self.pacer.acknowledge(arrival + CLOCK_OFFSET, self.now)
        if time < math.inf:
            self.now = start + time
        return f"{self.now - start} ms: {self.bytes} bytes, {self.probes} probes, longest queue {longest_queue} ms"

    def send(self) -> None:
        """Sends all that the pacer allows."""
        self.empty_at = max(self.empty_at, self.now * 1000)
        while frame := self.pacer.pop(self.queue, self.now):
            if isinstance(frame.body, wire.AckRequest):
                self.probes += 1
                arrival = math.ceil(self.empty_at / 1000) + self.round_trip // 2
                self.acks.append((arrival, arrival + self.round_trip // 2 + self.ack_delay))
            else:
                size = len(frame.body.data if isinstance(frame.body, wire.Chunk) else frame.body.payload)
                self.bytes += size
                self.empty_at += size * 1000 // self.rate


def test_pacer_follows_the_shared_script() -> None:
    link = Link()
    scripts.check("pacer.txt", lambda words: getattr(link, words[0])(*map(int, words[1:])))


def test_acknowledgements_of_results_are_not_taken_for_those_of_probes() -> None:
    link = Link()
    link.queue.request_ack()
    link.send()
    link.reply(70_000)
    link.send()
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
