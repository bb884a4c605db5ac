"""Three nodes with 512 MiB and half a core each, whose leader receives more work than it can do.

For each kind of load, `rollcall bench` first finds the peak rate with a fixed number of calls in flight.
It then sends a multiple of that rate on a fixed schedule, with a timeout of 5 s, and neither retries nor
slows down. Calls that it cannot send in time, for lack of CPU or at its limit in flight, are `NOT_SENT`.
For listings, 200 clients list 60,000 devices beside the calls of the peak. The nodes have default
settings, and the devices are spread over all of them. A node that is killed ends the run.
"""

import argparse
import asyncio
import contextlib
import json
from dataclasses import dataclass
from typing import Any

from harness import cgroups, tools
from harness.devices import finish_slow_start
from harness.errors import BenchmarkError
from harness.nodes import LOOPBACK, Node, start_cluster
from harness.options import positive_float
from harness.processes import Lab, Process
from harness.table import Goal, Table

ROUNDS = 1
TOOLS = ()
USES_PACKAGES = False

MEMORY_BYTES = 512 << 20
CORES = 0.5
PEAK_SECONDS = 4
LOAD_SECONDS = 12
RECOVERY_SECONDS = 5
LISTED_DEVICES = 60_000
LISTING_CLIENTS = 200


@dataclass(frozen=True)
class Load:
    """A kind of call. `in_flight` calls saturate the leader, and the overload is limited to `max_in_flight`."""

    in_flight: int
    max_in_flight: int
    caller_flags: tuple[str, ...]
    device_flags: tuple[str, ...] = ()
    has_listings: bool = False


LOADS = {
    "unary": Load(256, 100_000, ("hello", "--connections", "8")),
    "stream": Load(1024, 100_000, ("hello", "--transport", "stream")),
    "large-calls": Load(8, 256, ("--payload-size", "4MiB", "--connections", "8"), ("--reply-size", "100B")),
    "large-replies": Load(8, 10_000, ("hello", "--connections", "8"), ("--reply-size", "4MiB")),
    "listings": Load(256, 100_000, ("hello", "--connections", "8"), has_listings=True),
}


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--load", choices=LOADS, action="append", help="kind of load (default: all)")
    parser.add_argument("--factor", type=positive_float, default=10, help="multiple of the peak (default: 10)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    table = Table(f"A leader under {options.factor:g} times its peak rate:", "Without overload")
    first_port = 7400
    for _ in range(options.rounds):
        for name in options.load or LOADS:
            with contextlib.ExitStack() as stack:
                prefixes = [stack.enter_context(cgroups.limited("node", MEMORY_BYTES, CORES)) for _ in range(3)]
                stack.callback(lab.stop_all)
                nodes = await start_cluster(lab, 3, first_port=first_port, prefixes=prefixes)
                await _measure(lab, nodes, name, options.factor, table)
            first_port += 30
    table.print()


async def _measure(lab: Lab, nodes: list[Node], name: str, factor: float, table: Table) -> None:
    load = LOADS[name]
    if load.has_listings:
        lab.stop(await _start_devices(lab, nodes, "listed", LISTED_DEVICES, ()))
    await _start_devices(lab, nodes, "load", 30, ("--capacity", "1000", *load.device_flags))
    await finish_slow_start()
    (leader,) = [node for node in nodes if await node.metric("rollcall_raft_is_leader")]
    term = await leader.metric("rollcall_raft_term")

    async def call(seconds: float, *flags: object) -> dict[str, Any]:
        return await _call(lab, leader, seconds, [*load.caller_flags, *flags])

    before = await call(2, "--in-flight", 1)
    peak = _successes(await call(PEAK_SECONDS, "--in-flight", load.in_flight))
    if load.has_listings:
        listings = [asyncio.create_task(_list_devices(leader)) for _ in range(LISTING_CLIENTS)]
        during = await call(LOAD_SECONDS, "--in-flight", load.in_flight)
        for listing in listings:
            listing.cancel()
    else:
        during = await call(LOAD_SECONDS, "--rate", round(peak * factor), "--in-flight", load.max_in_flight)
    await asyncio.sleep(RECOVERY_SECONDS)
    after = await call(2, "--in-flight", 1)
    lab.check()

    table.add(f"{name}: successful calls", _successes(during), peak, "/s", Goal("ratio", "≥", 0.8))
    for failure in during["calls"]["failures"]:
        reason = f"{failure['reason']} ({failure['outcome']})"
        table.add(f"{name}: {reason}", failure["calls"] / during["seconds"], None, "/s")
    terms = [await node.metric("rollcall_raft_term") for node in nodes]
    table.add(f"{name}: elections", round(max(terms) - term), None, "", Goal("value", "≤", 0))
    memory = max(node.process.status_bytes("VmHWM") for node in nodes)
    table.add(f"{name}: peak memory of a node", memory / (1 << 20), None, "MiB")
    if not after["calls"]["answered"]:
        raise BenchmarkError(f"no call succeeded {RECOVERY_SECONDS} s after the load `{name}`")
    figure = f"{name}: time per call {RECOVERY_SECONDS} s later"
    table.add(figure, 1000 / _successes(after), 1000 / _successes(before), "ms", Goal("ratio", "≤", 1.5))


def _bench(lab: Lab, node: Node, group: str) -> list[object]:
    return [lab.binaries / "rollcall", "bench", group, "echo", "--yes", "--addr", f"http://{LOOPBACK}:{node.api_port}"]


async def _start_devices(lab: Lab, nodes: list[Node], group: str, count: int, flags: tuple[str, ...]) -> Process:
    addresses = ",".join(f"http://{LOOPBACK}:{node.device_port}" for node in nodes)
    records = await nodes[0].metric("rollcall_registry_devices") + count
    command = [*_bench(lab, nodes[0], group), "--rate", 0, "--duration", "1h", "--device-addr", addresses]
    process = lab.start(group, [*command, "--devices", count, "--device-prefix", f"{group}-", *flags])

    async def attached() -> bool:
        await asyncio.sleep(0.5)
        return await nodes[0].metric("rollcall_registry_devices") == records

    await lab.until(f"{count} devices to attach", attached, seconds=180)
    return process


async def _call(lab: Lab, node: Node, seconds: float, flags: list[object]) -> dict[str, Any]:
    command = [*_bench(lab, node, "load"), *flags, "--duration", f"{seconds}s", "--timeout", "5s", "--output", "json"]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *map(str, command), env=tools.environment(), stdout=pipe, stderr=pipe
    )
    report, errors = await process.communicate()
    if not report:
        raise BenchmarkError(f"rollcall bench printed no report: {errors.decode()}")
    parsed: dict[str, Any] = json.loads(report)
    return parsed


def _successes(report: dict[str, Any]) -> float:
    """Returns the rate of the successful calls that ended while the load lasted."""
    return float(report["answered_by_end"] / report["seconds"])


async def _list_devices(node: Node) -> None:
    client = node.client()
    query = b'{"page_size": 100, "with_counts": true, "order": "DEVICE_ORDER_NATURAL"}'
    while True:
        await client.request("POST", "/rollcall.v1.RegistryService/ListDevices", query, "application/json")
        await asyncio.sleep(1)
