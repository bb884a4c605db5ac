"""CPU usage of a node with 9,000 idle gRPC connections of one device each.

`rollcall bench` simulates the devices. The floor is a second node without devices, measured during
the same window. Both have default settings.
"""

import argparse
import asyncio
import time

from harness.devices import finish_slow_start, start_idle_devices
from harness.errors import BenchmarkError
from harness.nodes import start_node
from harness.options import positive_float, positive_int
from harness.processes import Lab
from harness.table import Table

ROUNDS = 3
TOOLS = ()
USES_PACKAGES = False

DEVICES = 9000


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--devices", type=positive_int, default=DEVICES, help="connections (default: %(default)s)")
    parser.add_argument("--seconds", type=positive_float, default=20, help="length of a round (default: 20)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    count: int = options.devices
    node = await start_node(lab)
    empty = await start_node(lab, first_port=7500)
    await start_idle_devices(lab, node, count)
    await finish_slow_start()

    table = Table("CPU usage of one node, as a share of one core:", "No devices")
    for _ in range(options.rounds):
        began = time.monotonic()
        before = node.process.cpu_seconds()
        empty_before = empty.process.cpu_seconds()
        await asyncio.sleep(options.seconds)
        elapsed = time.monotonic() - began
        share = (node.process.cpu_seconds() - before) / elapsed
        empty_share = (empty.process.cpu_seconds() - empty_before) / elapsed
        table.add(f"{count:,} idle gRPC connections", share * 100, empty_share * 100, "%")

    await node.check_no_connection_lost()
    if await node.metric("rollcall_device_sessions") != count:
        raise BenchmarkError("devices detached during the measurement")
    await node.client().call("/v1/groups/idle/actions/echo", b"awake", b"awake")
    table.print()
