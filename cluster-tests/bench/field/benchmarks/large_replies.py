"""Large replies on slow, distant and changing links, which test the pacing of devices and nodes.

The other libraries are compared with the Rust agent. Each device is new, and has its own link.
"""

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from harness.devices import Device, Library, start_device, start_java_device
from harness.http_client import HttpClient
from harness.links import Link, Shape, start_link
from harness.nodes import LOOPBACK, Node, start_node
from harness.processes import Lab
from harness.table import Table

ROUNDS = 3
TOOLS = ("java", "javac", "node")
USES_PACKAGES = True

LIBRARIES = (Library.RUST, Library.PYTHON, Library.JAVASCRIPT, "Java")

CRAWLING = Shape(round_trip_seconds=0.6, bits_per_second=32_000, queue_bytes=32_000)
SLOW = Shape(round_trip_seconds=0.4, bits_per_second=256_000, queue_bytes=32_000)
MEDIUM = Shape(round_trip_seconds=0.1, bits_per_second=2_000_000, queue_bytes=64_000)
FAST = Shape(round_trip_seconds=0.1, bits_per_second=10_000_000, queue_bytes=125_000)
DISTANT = Shape(round_trip_seconds=0.6, bits_per_second=10_000_000, queue_bytes=750_000)

# Both proxies terminate TCP and buffer whole payloads. The first adds no delay, like an ingress.
INGRESS_PORT = 9000
DISTANT_PROXY_PORT = 9001
SMALL_INTERVAL_SECONDS = 0.25


@dataclass(frozen=True)
class Subject:
    """A device, its link if it has one, and a client that calls it."""

    device: Device
    link: Link | None
    client: HttpClient

    async def transfer(self, *, down: int = 0, up: int = 0) -> float:
        """Makes a call of about `down` bytes for a reply of `up` bytes, and returns its duration."""
        return await self.client.call(self.device.path("zeros"), b"%d\n" % up + b"\n" * down, bytes(up))

    async def slowest_small_call(self, during: Awaitable[object]) -> float:
        """Makes small calls one at a time until `during` ends, and returns the longest duration."""
        task = asyncio.ensure_future(during)
        longest = 0.0
        while not task.done():
            await asyncio.sleep(SMALL_INTERVAL_SECONDS)
            longest = max(longest, await self.client.call(self.device.path("echo"), b"small", b"small"))
        await task
        return longest

    def set_rate(self, bits_per_second: int) -> None:
        """Changes the rate of the link."""
        assert self.link is not None
        self.link.set_rate(bits_per_second)


def beside(*, down: int = 0, up: int = 0) -> Callable[[Subject], Awaitable[float]]:
    """Returns a measurement of small calls beside a call of `down` bytes and a reply of `up` bytes."""

    async def measure(subject: Subject) -> float:
        return await subject.slowest_small_call(asyncio.gather(subject.transfer(down=down), subject.transfer(up=up)))

    return measure


async def after_a_drop(subject: Subject) -> float:
    """Measures small calls beside the first reply after the rate has dropped."""
    await subject.transfer(up=4_000_000)
    subject.set_rate(SLOW.bits_per_second)
    await asyncio.sleep(1)
    return await beside(up=500_000)(subject)


async def during_a_drop(subject: Subject) -> float:
    """Measures small calls beside a reply during which the rate drops."""
    reply = asyncio.create_task(subject.transfer(up=6_000_000))
    await asyncio.sleep(3)
    subject.set_rate(1_000_000)
    return await subject.slowest_small_call(reply)


async def first_reply(subject: Subject) -> float:
    """Measures the first large reply on a connection."""
    return await subject.transfer(up=1_000_000)


async def reply_after_a_pause(subject: Subject) -> float:
    """Measures a large reply on a connection that has carried one, and has been idle since."""
    await first_reply(subject)
    await asyncio.sleep(5)
    return await first_reply(subject)


def both_directions(size: int) -> Callable[[Subject], Awaitable[float]]:
    """Returns a measurement of a call and a concurrent reply of `size` bytes each."""

    async def measure(subject: Subject) -> float:
        began = time.perf_counter()
        await asyncio.gather(subject.transfer(up=size), subject.transfer(down=size))
        return time.perf_counter() - began

    return measure


@dataclass(frozen=True)
class Scenario:
    """A measurement in seconds, on a link with `shape` or on loopback, and through the proxy at `port` if set."""

    title: str
    measure: Callable[[Subject], Awaitable[float]]
    shape: Shape | None
    port: int | None = None


SCENARIOS = {
    "crawling": Scenario("Slowest small call at 32 kbit/s", beside(up=150_000), CRAWLING),
    "crawling-call": Scenario(
        "Slowest small call beside a large call at 32 kbit/s, with an ingress",
        beside(down=150_000),
        CRAWLING,
        INGRESS_PORT,
    ),
    "slow": Scenario("Slowest small call at 256 kbit/s", beside(up=500_000), SLOW),
    "slow-both": Scenario(
        "Slowest small call beside 500 KB each way at 256 kbit/s, with an ingress",
        beside(down=500_000, up=500_000),
        SLOW,
        INGRESS_PORT,
    ),
    "after-drop": Scenario("Slowest small call after a drop from 10 Mbit/s to 256 kbit/s", after_a_drop, FAST),
    "during-drop": Scenario("Slowest small call during a drop from 10 to 1 Mbit/s", during_a_drop, FAST),
    "distant": Scenario("First reply of 1 MB, 600 ms away", first_reply, DISTANT),
    "distant-pause": Scenario("Reply of 1 MB after a pause, 600 ms away", reply_after_a_pause, DISTANT),
    "distant-proxy": Scenario("First reply of 1 MB, 600 ms away by proxy", first_reply, None, DISTANT_PROXY_PORT),
    "both-slow": Scenario("500 KB each way at 256 kbit/s", both_directions(500_000), SLOW),
    "both-slow-ingress": Scenario(
        "500 KB each way at 256 kbit/s, with an ingress", both_directions(500_000), SLOW, INGRESS_PORT
    ),
    "both": Scenario("4 MB each way at 2 Mbit/s", both_directions(4_000_000), MEDIUM),
    "both-ingress": Scenario(
        "4 MB each way at 2 Mbit/s, with an ingress", both_directions(4_000_000), MEDIUM, INGRESS_PORT
    ),
}


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="run only this scenario (repeatable)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    for port, delay in ((INGRESS_PORT, 0), (DISTANT_PROXY_PORT, DISTANT.round_trip_seconds / 2)):
        lab.start("proxy", [*lab.helper("delay_proxy"), port, node.device_port, delay])
        await lab.listening(LOOPBACK, port)

    table = Table("Durations with large replies in transit:", "Rust agent")
    for number in range(options.rounds):
        for name in options.only or SCENARIOS:
            scenario = SCENARIOS[name]
            subjects = [await start_subject(lab, node, scenario, library, f"{name}-{number}") for library in LIBRARIES]
            rust, *others = await asyncio.gather(*map(scenario.measure, subjects))
            for library, seconds in zip(LIBRARIES[1:], others, strict=True):
                table.add(f"{scenario.title}, {library}", seconds, rust, "s")
            await node.check_no_connection_lost()
    table.print()


async def start_subject(lab: Lab, node: Node, scenario: Scenario, library: str, label: str) -> Subject:
    """Starts a device that uses `library`, and its link."""
    link = await start_link(lab, scenario.shape) if scenario.shape else None
    if isinstance(library, Library):
        device = await start_device(lab, node, library, label, link=link, port=scenario.port)
    else:
        device = await start_java_device(lab, node, label, link=link, port=scenario.port)
    return Subject(device, link, node.client())
