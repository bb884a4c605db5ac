"""The current version beside an earlier one, each with its own nodes, agent, load generator and packages.

Rates on a shared machine drift by more than most regressions. Both versions therefore keep running,
and each figure is measured for one directly after the other, in alternating order.
"""

import argparse
import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks import packages
from harness import tools
from harness.devices import Library, finish_slow_start, start_device, start_idle_devices, start_java_device
from harness.errors import BenchmarkError
from harness.load import echo_rate
from harness.nodes import LOOPBACK, start_cluster, start_node
from harness.options import positive_float, positive_int
from harness.processes import Lab
from harness.table import Table, size_name

ROUNDS = 6
TOOLS = ("java", "javac", "node")
USES_PACKAGES = True

# The transport of `rollcall bench`, the node that holds the device, calls in flight, and payload bytes.
AGENT_LOADS = (
    ("stream", "another node", 1024, 100),
    ("unary", "the same node", 256, 100),
    ("unary", "another node", 1, 100),
    ("unary", "another node", 4, 500_000),
    ("http", "another node", 256, 100),
)
# Calls in flight, and payload bytes.
PACKAGE_LOADS = ((1, 100), (64, 100), (4, 500_000))

Measurement = Callable[[], Awaitable[float]]


@dataclass(frozen=True)
class Version:
    """The lab of one version, and the first of the hundred ports that it uses."""

    lab: Lab
    first_port: int


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--earlier-checkout", type=Path, required=True, help="checkout of 0.2.0 or a later version")
    parser.add_argument("--earlier-binaries", required=True, help="directory with the binaries of that checkout")
    parser.add_argument("--only", default="", help="measure only the figures whose names contain this string")
    parser.add_argument("--seconds", type=positive_float, default=1, help="length of a measurement (default: 1)")
    parser.add_argument("--devices", type=positive_int, default=4000, help="idle connections (default: %(default)s)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    binaries = tools.binaries(options.earlier_binaries, "--earlier-binaries")
    earlier_lab = Lab(lab.scratch / "earlier", tools.checkout(options.earlier_checkout), binaries)
    earlier_lab.scratch.mkdir()
    versions = (Version(lab, 7400), Version(earlier_lab, 7500))

    current, earlier = [await start(version, options.seconds) for version in versions]
    figures = [figure for figure in current if options.only in figure]
    idle_figure = f"idle gRPC connection, among {options.devices:,}"
    if not figures and options.only not in idle_figure:
        raise BenchmarkError(f"--only matches none of these figures: {'; '.join([*current, idle_figure])}")
    await finish_slow_start()

    rates = Table("Calls per second:", "Earlier")
    # The first round only warms up the JVM and Node.js.
    for number in range(options.rounds + 1):
        for figure in figures:
            if number % 2:
                rate, earlier_rate = await current[figure](), await earlier[figure]()
            else:
                earlier_rate, rate = await earlier[figure](), await current[figure]()
            if number > 0:
                rates.add(figure, rate, earlier_rate)
    if figures:
        rates.print()

    if options.only in idle_figure:
        memory = Table("Memory of a node:", "Earlier")
        size, earlier_size = [await connection_bytes(version, options.devices) for version in versions]
        memory.add(idle_figure, size / 1024, earlier_size / 1024, "KiB")
        memory.print()
    for version in versions:
        version.lab.check()


async def start(version: Version, seconds: float) -> dict[str, Measurement]:
    """Starts three nodes and a device of each kind, and returns the measurement of each figure."""
    lab = version.lab
    origin, other, _ = await start_cluster(lab, 3, first_port=version.first_port)
    measurements: dict[str, Measurement] = {}

    start_agent = partial(start_device, lab, library=Library.RUST, capacity=1024, has_blocking_actions=False)
    agents = {
        "the same node": await start_agent(origin, label="near"),
        "another node": await start_agent(other, label="far"),
    }
    for transport, holder, in_flight, size in AGENT_LOADS:
        flags = ["--transport", transport, "--in-flight", in_flight, "--payload-size", size]
        figure = f"{transport} to {holder}, {in_flight:,} in flight, {size_name(size)}"
        measurements[figure] = partial(echo_rate, lab, origin, agents[holder].name, flags, seconds)

    for language, caller, device in (
        ("Python", lab.python("caller"), await start_device(lab, origin, Library.PYTHON, "echo")),
        ("JavaScript", lab.javascript("caller"), await start_device(lab, origin, Library.JAVASCRIPT, "echo")),
        ("Java", lab.javascript("caller"), await start_java_device(lab, origin, "echo")),
    ):
        command = [*caller, f"http://{LOOPBACK}:{origin.api_port}", device.name]
        echo = packages.Echo(command, device.process, origin.process)
        for in_flight, size in PACKAGE_LOADS:
            figure = f"{language} device, {in_flight} in flight, {size_name(size)}"
            measurements[figure] = partial(package_rate, lab, echo, in_flight, size, seconds)
    return measurements


async def package_rate(lab: Lab, echo: packages.Echo, in_flight: int, size: int, seconds: float) -> float:
    """Returns the calls per second of a package's caller."""
    rate, _ = await packages.measure(lab, echo, in_flight, size, seconds)
    return rate


async def connection_bytes(version: Version, count: int) -> float:
    """Returns how much a new node grows per idle device with a gRPC connection of its own."""
    node = await start_node(version.lab, first_port=version.first_port + 50)
    before = node.process.anonymous_bytes()
    devices = await start_idle_devices(version.lab, node, count)
    # jemalloc returns the memory that the handshakes used within ten seconds.
    await asyncio.sleep(12)
    grown = node.process.anonymous_bytes() - before
    version.lab.stop(devices)
    return grown / count
