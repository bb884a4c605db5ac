"""Forwards IP packets between two TUN devices with a rate limit, a bounded queue, delay and loss.

usage: link NEAR_FD FAR_FD DELAY_SECONDS BITS_PER_SECOND QUEUE_BYTES LOSS SEED

It prints a line when it is ready. Each line on its standard input sets new BITS_PER_SECOND for both
directions.
"""

import contextlib
import os
import random
import select
import sys
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass
class Direction:
    """One direction of a link: a tail-drop queue, a transmitter with a fixed rate, and a lossy wire."""

    delay: float
    bytes_per_second: float
    queue_bytes: int
    loss: float
    generator: random.Random
    _busy_until: float = 0
    _in_transit: deque[tuple[float, bytes]] = field(default_factory=deque)

    def send(self, packet: bytes, now: float) -> None:
        """Schedules the arrival of a packet, unless it is dropped."""
        start = max(now, self._busy_until)
        if (start - now) * self.bytes_per_second + len(packet) > self.queue_bytes:
            return
        self._busy_until = start + len(packet) / self.bytes_per_second
        if self.generator.random() >= self.loss:
            self._in_transit.append((self._busy_until + self.delay, packet))

    def next_arrival(self) -> float | None:
        """Returns the time at which the next packet arrives."""
        return self._in_transit[0][0] if self._in_transit else None

    def arrived(self, now: float) -> Iterator[bytes]:
        """Removes and yields the packets that have arrived."""
        while self._in_transit and self._in_transit[0][0] <= now:
            yield self._in_transit.popleft()[1]


def main() -> None:
    """Runs the link until the standard input ends."""
    near, far = map(int, sys.argv[1:3])
    delay, bits_per_second, queue_bytes, loss, seed = sys.argv[3:]
    directions = {
        source: Direction(
            float(delay), int(bits_per_second) / 8, int(queue_bytes), float(loss), random.Random(f"{seed} {name}")
        )
        for source, name in ((near, "down"), (far, "up"))
    }
    control = sys.stdin.fileno()
    print("ready", flush=True)
    while True:
        arrivals = [at for direction in directions.values() if (at := direction.next_arrival()) is not None]
        timeout = max(0, min(arrivals) - time.monotonic()) if arrivals else None
        # Unlike epoll, `select` does not round the timeout up to a millisecond.
        readable, _, _ = select.select([near, far, control], [], [], timeout)
        now = time.monotonic()
        if control in readable:
            readable.remove(control)
            rates = os.read(control, 4096).split()
            if not rates:
                return
            for direction in directions.values():
                direction.bytes_per_second = int(rates[-1]) / 8
        for source in readable:
            with contextlib.suppress(BlockingIOError):
                directions[source].send(os.read(source, 65536), now)
        for source, destination in ((near, far), (far, near)):
            for packet in directions[source].arrived(now):
                os.write(destination, packet)


if __name__ == "__main__":
    main()
