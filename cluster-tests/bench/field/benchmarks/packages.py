"""The Python and JavaScript packages beside the NATS clients for the same languages.

Caller and device are separate processes, connected through one node or one NATS server on loopback.
"""

import argparse
from collections.abc import Callable
from dataclasses import dataclass

from harness import tools
from harness.devices import Library, finish_slow_start, start_device
from harness.nodes import LOOPBACK, start_node
from harness.options import positive_float
from harness.processes import Lab, Process
from harness.table import Goal, Table, size_name

ROUNDS = 3
TOOLS = ("go", "node")
USES_PACKAGES = True

NATS_PORT = 4222
# Calls in flight, payload bytes, and the goal for the ratio to NATS.
LOADS = ((1, 100, 1.0), (64, 100, 1.2), (4, 500_000, 1.1))


@dataclass(frozen=True)
class Echo:
    """An echo service, and the command that calls it."""

    caller: list[object]
    device: Process
    server: Process


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--seconds", type=positive_float, default=2, help="length of a measurement (default: 2)")


def build() -> None:
    """Builds the NATS server, which may download modules."""
    tools.install_nats()


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    nats_server = lab.start("nats-server", [tools.NATS_SERVER, "--addr", LOOPBACK, "--port", NATS_PORT])
    await lab.listening(LOOPBACK, NATS_PORT)
    nats_url = f"nats://{LOOPBACK}:{NATS_PORT}"

    programs: dict[Library, Callable[[str], list[object]]] = {
        Library.PYTHON: lab.python,
        Library.JAVASCRIPT: lab.javascript,
    }
    pairs = {}
    for library, program in programs.items():
        device = await start_device(lab, node, library, "echo")
        responder = lab.start("nats-responder", [*program("nats_responder"), nats_url, device.name], pipe=True)
        await responder.read_line()
        pairs[library] = (
            Echo([*program("caller"), f"http://{LOOPBACK}:{node.api_port}", device.name], device.process, node.process),
            Echo([*program("caller"), nats_url, device.name], responder, nats_server),
        )
    await finish_slow_start()

    rates = Table(f"Calls per second, compared with {tools.NATS_PYTHON} and {tools.NATS_JAVASCRIPT}:", "NATS")
    cpu = Table("CPU time per call:", "NATS")
    for _ in range(options.rounds):
        for library, (rollcall, nats) in pairs.items():
            for in_flight, size, goal in LOADS:
                rate, cpu_times = await measure(lab, rollcall, in_flight, size, options.seconds)
                nats_rate, nats_cpu_times = await measure(lab, nats, in_flight, size, options.seconds)
                figure = f"{library}, {in_flight} in flight, {size_name(size)}"
                rates.add(figure, rate, nats_rate, goal=Goal("ratio", "≥", goal))
                for role, microseconds in cpu_times.items():
                    cpu.add(f"{figure}: {role}", microseconds, nats_cpu_times[role], "µs")
    rates.print()
    cpu.print()


async def measure(lab: Lab, echo: Echo, in_flight: int, size: int, seconds: float) -> tuple[float, dict[str, float]]:
    """Returns the calls per second, and each process's microseconds of CPU time per call."""
    caller = lab.start("caller", [*echo.caller, in_flight, size, seconds], pipe=True)
    processes = {"caller": caller, "device": echo.device, "server": echo.server}
    await caller.read_line()
    before = {role: process.cpu_seconds() for role, process in processes.items()}
    calls, elapsed = map(float, (await caller.read_line()).split())
    cpu_times = {role: (process.cpu_seconds() - before[role]) / calls * 1e6 for role, process in processes.items()}
    lab.stop(caller)
    return calls / elapsed, cpu_times
