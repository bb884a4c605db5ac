"""The Go package beside nats.go.

The Go caller calls the Rust agent through one node on loopback, and nats.go calls a responder that
also uses nats.go through one NATS server. Both devices only echo.
"""

import argparse
import os

from benchmarks.packages import NATS_PORT, Echo, measure
from harness import tools
from harness.devices import Library, finish_slow_start, start_device
from harness.nodes import LOOPBACK, start_node
from harness.options import positive_float
from harness.processes import Lab
from harness.table import Goal, Table, size_name

ROUNDS = 3
TOOLS = ("go",)
USES_PACKAGES = False

PROGRAM = tools.CACHE / "go-echo"
# Calls in flight, payload bytes, and the goal for the ratio to NATS.
LOADS = ((1, 100, 0.9), (64, 100, 1.5), (1024, 100, 1.5), (4, 500_000, None))


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--seconds", type=positive_float, default=2, help="length of a measurement (default: 2)")


def build() -> None:
    """Builds the caller and responder, which may download modules."""
    tools.run(tools.find("go"), "build", "-C", tools.FIELD / "programs/go", "-o", PROGRAM, env=dict(os.environ))
    tools.install_nats()


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    device = await start_device(lab, node, Library.RUST, "echo", capacity=1024, has_blocking_actions=False)
    rollcall = Echo([PROGRAM, f"http://{LOOPBACK}:{node.api_port}", device.name], device.process, node.process)

    nats_server = lab.start("nats-server", [tools.NATS_SERVER, "--addr", LOOPBACK, "--port", NATS_PORT])
    await lab.listening(LOOPBACK, NATS_PORT)
    command: list[object] = [PROGRAM, f"nats://{LOOPBACK}:{NATS_PORT}", device.name]
    nats = Echo(command, lab.start("nats-responder", command, pipe=True), nats_server)
    await nats.device.read_line()
    await finish_slow_start()

    rates = Table("Calls per second, compared with nats.go:", "NATS")
    cpu = Table("CPU time per call:", "NATS")
    for _ in range(options.rounds):
        for in_flight, size, goal in LOADS:
            rate, cpu_times = await measure(lab, rollcall, in_flight, size, options.seconds)
            nats_rate, nats_cpu_times = await measure(lab, nats, in_flight, size, options.seconds)
            figure = f"{in_flight} in flight, {size_name(size)}"
            rates.add(figure, rate, nats_rate, goal=Goal("ratio", "≥", goal) if goal else None)
            for role, microseconds in cpu_times.items():
                cpu.add(f"{figure}: {role}", microseconds, nats_cpu_times[role], "µs")
    rates.print()
    cpu.print()
