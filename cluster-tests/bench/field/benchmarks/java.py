"""A device that uses the Java library beside the Rust agent.

Both echo the same calls from the JavaScript caller, through one node on loopback.
"""

import argparse

from benchmarks.packages import Echo, measure
from harness.devices import Library, finish_slow_start, start_device, start_java_device
from harness.nodes import LOOPBACK, start_node
from harness.options import positive_float
from harness.processes import Lab
from harness.table import Goal, Table, size_name

ROUNDS = 3
TOOLS = ("java", "javac", "node")
USES_PACKAGES = True

CAPACITY = 256
# Calls in flight, and payload bytes.
LOADS = ((1, 100), (64, 100), (4, 500_000))


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--seconds", type=positive_float, default=2, help="length of a measurement (default: 2)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    devices = [
        await start_java_device(lab, node, "echo", capacity=CAPACITY),
        await start_device(lab, node, Library.RUST, "echo", capacity=CAPACITY),
    ]
    caller = [*lab.javascript("caller"), f"http://{LOOPBACK}:{node.api_port}"]
    java, rust = (Echo([*caller, device.name], device.process, node.process) for device in devices)
    await finish_slow_start()
    # Let the JVM compile its hot paths, as it would have in a long-running device.
    for in_flight, size in LOADS:
        await measure(lab, java, in_flight, size, options.seconds)

    rates = Table("Calls per second to a Java device:", "Rust agent")
    cpu = Table("The device's CPU time per call:", "Rust agent")
    for _ in range(options.rounds):
        for in_flight, size in LOADS:
            rate, cpu_times = await measure(lab, java, in_flight, size, options.seconds)
            rust_rate, rust_cpu_times = await measure(lab, rust, in_flight, size, options.seconds)
            figure = f"{in_flight} in flight, {size_name(size)}"
            rates.add(figure, rate, rust_rate, goal=Goal("ratio", "≥", 0.5))
            cpu.add(figure, cpu_times["device"], rust_cpu_times["device"], "µs")
    rates.print()
    cpu.print()
