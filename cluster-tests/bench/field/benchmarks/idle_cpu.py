"""CPU usage of a node with 9,000 idle gRPC connections of one device each.

`rollcall bench` simulates the devices. The floor is a second node without devices, measured during
the same window. Both have default settings.
"""

import argparse
import asyncio
import resource
import time

from harness.devices import finish_slow_start
from harness.errors import BenchmarkError
from harness.nodes import LOOPBACK, start_node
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
    open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if open_files < count + 1000:
        raise BenchmarkError(f"{count} devices need {count + 1000} open files, but `ulimit -Hn` is {open_files}")
    node = await start_node(lab)
    empty = await start_node(lab, first_port=7500)
    command = [lab.binaries / "rollcall", "bench", "idle", "echo", "--rate", 0, "--duration", "24h", "--yes"]
    command += ["--devices", count, "--device-connections", count]
    command += ["--addr", f"http://{LOOPBACK}:{node.api_port}"]
    command += ["--device-addr", f"http://{LOOPBACK}:{node.device_port}"]
    lab.start("devices", command)

    async def all_attached() -> bool:
        await asyncio.sleep(1)
        return await node.metric("rollcall_device_sessions") == count

    await lab.until(f"{count} devices to attach", all_attached, seconds=180)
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
    if not await all_attached():
        raise BenchmarkError("devices detached during the measurement")
    await node.client().call("/v1/groups/idle/actions/echo", b"awake", b"awake")
    table.print()
