"""Small calls between two nodes whose path slows down while it carries large payloads.

The floor is a readiness probe that crosses the same path on its own connection, and so waits only in the
network's queue. Each scenario has a new cluster of a voter and a learner, which holds the device.
"""

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from harness.devices import Device, wait_for_echo
from harness.errors import BenchmarkError
from harness.http_client import HttpClient
from harness.links import NEAR_ADDRESS, Link, Shape, start_link
from harness.nodes import LOOPBACK, Node
from harness.processes import Lab, Process
from harness.table import Table

ROUNDS = 3
TOOLS = ()
USES_PACKAGES = False

SLOW_BITS_PER_SECOND = 1_000_000
FAST_SECONDS = 2
# New transfers start for this long after the drop, and small calls continue for this long after the last one.
MARGIN_SECONDS = 5
INTERVAL_SECONDS = 0.25
PAYLOAD_BYTES = 1_000_000
TRANSFERS = 2
API_PORT = 7400

SLOW = Shape(round_trip_seconds=0.3, bits_per_second=SLOW_BITS_PER_SECOND, queue_bytes=125_000)
DISTANT = Shape(round_trip_seconds=0.1, bits_per_second=10_000_000, queue_bytes=125_000)
NEARBY = Shape(round_trip_seconds=0.01, bits_per_second=100_000_000, queue_bytes=64_000)


@dataclass(frozen=True)
class Scenario:
    """The path before it slows down, and the sizes of the large calls and replies."""

    title: str
    shape: Shape
    call_bytes: int = 0
    reply_bytes: int = 0


SCENARIOS = {
    "steady": Scenario("Always 1 Mbit/s, beside both", SLOW, PAYLOAD_BYTES, PAYLOAD_BYTES),
    "distant-replies": Scenario("From 10 Mbit/s, beside large replies", DISTANT, reply_bytes=PAYLOAD_BYTES),
    "distant-calls": Scenario("From 10 Mbit/s, beside large calls", DISTANT, call_bytes=PAYLOAD_BYTES),
    "nearby-replies": Scenario("From 100 Mbit/s, beside large replies", NEARBY, reply_bytes=PAYLOAD_BYTES),
    "nearby-both": Scenario("From 100 Mbit/s, beside both", NEARBY, PAYLOAD_BYTES, PAYLOAD_BYTES),
}


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="run only this scenario (repeatable)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    table = Table("Slowest small call at 1 Mbit/s:", "Own connection")
    for number in range(options.rounds):
        for name in options.only or SCENARIOS:
            scenario = SCENARIOS[name]
            link = await start_link(lab, scenario.shape)
            voter, device, learner = await start_sites(lab, link, f"{name}-{number}")
            small, floor = await measure(scenario, link, voter.client(), device)
            table.add(scenario.title, small, floor, "s")
            for process in (device.process, learner, voter.process):
                lab.stop(process)
    table.print()


async def measure(scenario: Scenario, link: Link, client: HttpClient, device: Device) -> tuple[float, float]:
    """Returns the durations of the slowest small call and the slowest probe."""
    payload = b"%d\n" % scenario.reply_bytes + b"\n" * scenario.call_bytes
    monitoring = HttpClient(link.far_address, API_PORT + 3)

    async def probe() -> float:
        response = await monitoring.request("GET", "/readyz")
        if response.status != 200:
            raise BenchmarkError(f"the learner is not ready: {response.describe()}")
        return response.seconds

    async def transfer(until: float) -> None:
        while time.monotonic() < until:
            await client.call(device.path("zeros"), payload, bytes(scenario.reply_bytes))
        await asyncio.sleep(MARGIN_SECONDS)

    await probe()
    async with asyncio.TaskGroup() as tasks:
        until = time.monotonic() + FAST_SECONDS + MARGIN_SECONDS
        transfers = [tasks.create_task(transfer(until)) for _ in range(TRANSFERS)]
        await asyncio.sleep(FAST_SECONDS)
        link.set_rate(SLOW_BITS_PER_SECOND)
        small = tasks.create_task(slowest(lambda: client.call(device.path("echo"), b"small", b"small"), transfers))
        floor = tasks.create_task(slowest(probe, transfers))
    return small.result(), floor.result()


async def slowest(request: Callable[[], Awaitable[float]], during: list[asyncio.Task[None]]) -> float:
    """Sends requests one at a time until the tasks in `during` have ended, and returns the longest duration."""
    longest = 0.0
    while not all(task.done() for task in during):
        longest = max(longest, await request())
        await asyncio.sleep(INTERVAL_SECONDS)
    return longest


async def start_sites(lab: Lab, link: Link, label: str) -> tuple[Node, Device, Process]:
    """Starts a voter at the near end of `link`, and a device and a learner at the far end."""

    def serve(name: str, address: str, *flags: object) -> list[object]:
        command: list[object] = [lab.binaries / "rollcall", "serve", "--insecure", "--name", name, *flags]
        command += ["--data-dir", lab.scratch / f"{name}-{label}", "--join", f"{NEAR_ADDRESS}:{API_PORT + 2}"]
        command += ["--api-addr", f"{LOOPBACK}:{API_PORT}", "--device-addr", f"{LOOPBACK}:{API_PORT + 1}"]
        return [*command, "--peer-addr", f"{address}:{API_PORT + 2}", "--http-addr", f"0.0.0.0:{API_PORT + 3}"]

    voter = Node(lab.start("voter", serve("voter", NEAR_ADDRESS, "--bootstrap-expect", 1)), API_PORT, None)
    await lab.until("the voter to be ready", voter.is_ready)
    learner = lab.start("learner", link.far_command(serve("learner", link.far_address, "--never-votes")))
    command: list[object] = [lab.binaries / "rollcall-agent", "--server", f"http://{LOOPBACK}:{API_PORT + 1}"]
    command += ["--device-id", label, "--group", label, "--capacity", 16, "--action", "echo=echo"]
    command += ["--action", "zeros=exec:xargs -I N head -c N /dev/zero"]
    device = Device(label, lab.start(label, link.far_command(command)))
    await wait_for_echo(lab, voter, device)
    return voter, device, learner
