"""Time until calls to a device that went dark fail immediately.

The device's link starts to drop all packets, and the device is then called by name ten times a
second. Devices that are merely slow are called at the same time, and none of their calls may fail.
The exception is a handler that blocks a package's event loop, and with it the connection: the
device then counts as silent, and the refused calls are only reported. Every device has its own link.
"""

import argparse
import asyncio
import math
import os
import time
from dataclasses import dataclass

from harness.devices import Device, Library, finish_slow_start, start_device
from harness.errors import BenchmarkError
from harness.http_client import HttpClient, Response
from harness.links import Link, Shape, start_link
from harness.nodes import start_node
from harness.options import positive_int
from harness.processes import Lab
from harness.table import Goal, Table

ROUNDS = 3
TOOLS = ("node",)
USES_PACKAGES = True

CALL_INTERVAL_SECONDS = 0.1
IMMEDIATE_SECONDS = 0.1
GIVE_UP_SECONDS = 60
# Exceeds the number of calls that are lost on the link, so that none is refused for lack of
# capacity.
CAPACITY = 1024
# A reply proves that the device is alive, so the small calls start only after this delay. It is
# longer than a node needs to consider an unresponsive device silent.
QUIET_SECONDS = 4


@dataclass(frozen=True)
class SlowCase:
    """A call that keeps a live device or its link busy, and the interval between concurrent small calls."""

    name: str
    shape: Shape
    action: str
    payload: bytes
    interval_seconds: float


SLOW_CASES = (
    SlowCase(
        "echo of 500 KB at 256 kbit/s",
        Shape(bits_per_second=256_000, queue_bytes=32_000),
        "echo",
        os.urandom(500_000),
        0.5,
    ),
    SlowCase("handler that waits for 20 s", Shape(), "sleep", b"20", QUIET_SECONDS),
    SlowCase("handler that blocks its thread for 20 s", Shape(), "block", b"20000", QUIET_SECONDS),
)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument(
        "--heartbeat", type=positive_int, metavar="SECONDS", help="heartbeat that the devices request (default: none)"
    )


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    client = node.client()

    async def start(library: Library, shape: Shape) -> tuple[Device, Link]:
        link = await start_link(lab, shape)
        device = await start_device(
            lab, node, library, link.interface, link=link, capacity=CAPACITY, heartbeat_seconds=options.heartbeat
        )
        return device, link

    detection = Table("Time from the first lost call until calls by name fail immediately:")
    slow = {(case, library): (await start(library, case.shape))[0] for case in SLOW_CASES for library in Library}
    failures: dict[tuple[SlowCase, Library], list[Response]] = {key: [] for key in slow}
    for _ in range(options.rounds):
        dark = {library: await start(library, Shape()) for library in Library}
        await finish_slow_start()
        async with asyncio.TaskGroup() as tasks:
            times = {library: tasks.create_task(time_to_detect(client, *dark[library])) for library in Library}
            failed = {key: tasks.create_task(failed_calls(client, device, key[0])) for key, device in slow.items()}
        for library, seconds in times.items():
            detection.add(library, seconds.result(), None, "s", Goal("value", "≤", 5))
            lab.stop(dark[library][0].process)
        for key, errors in failed.items():
            failures[key] += errors.result()
    detection.print()
    report_failures(failures)


def report_failures(failures: dict[tuple[SlowCase, Library], list[Response]]) -> None:
    """Prints the failed calls to slow devices, and fails if any is unexpected."""
    table = Table("Failed calls to devices that are slow but alive, in all rounds:")
    examples = []
    for (case, library), errors in failures.items():
        figure = f"{library}, {case.name}"
        blocks_connection = case.action == "block" and library is not Library.RUST
        table.add(figure, len(errors), None, goal=None if blocks_connection else Goal("value", "≤", 0))
        unexpected = [error for error in errors if not (blocks_connection and b"has been silent" in error.body)]
        examples += [f"{figure}: {error.describe()}" for error in unexpected[:1]]
    table.print()
    if examples:
        raise BenchmarkError("\n".join(["calls to live devices failed:", *examples]))


async def time_to_detect(client: HttpClient, device: Device, link: Link) -> float:
    """Returns the seconds until a call fails immediately as `NOT_EXECUTED`, or infinity."""
    await client.call(device.path("echo"), b"alive", b"alive")
    link.go_dark()
    await asyncio.sleep(CALL_INTERVAL_SECONDS)
    began = time.monotonic()
    detected = math.inf

    async def call() -> None:
        nonlocal detected
        sent = time.monotonic() - began
        # Unlike `device.path`, this leaves the timeout at its default.
        response = await client.request("POST", f"/v1/groups/{device.name}/actions/echo?device_id={device.name}")
        if response.status == 200:
            raise BenchmarkError(f"{device.name} replied although its link drops all packets")
        if response.headers.get("rollcall-outcome") == "NOT_EXECUTED" and response.seconds < IMMEDIATE_SECONDS:
            detected = min(detected, sent)

    async with asyncio.TaskGroup() as tasks:
        calls = []
        while detected == math.inf and time.monotonic() - began < GIVE_UP_SECONDS:
            calls.append(tasks.create_task(call()))
            await asyncio.sleep(CALL_INTERVAL_SECONDS)
        for pending in calls:
            pending.cancel()
    return detected


async def failed_calls(client: HttpClient, device: Device, case: SlowCase) -> list[Response]:
    """Makes the slow call and concurrent small calls, and returns the failed responses."""
    failures = []

    async def call(action: str, payload: bytes) -> None:
        response = await client.request("POST", device.path(action), payload)
        if response.status != 200 or (action == "echo" and response.body != payload):
            failures.append(response)

    async with asyncio.TaskGroup() as tasks:
        slow_call = tasks.create_task(call(case.action, case.payload))
        await asyncio.wait([slow_call], timeout=QUIET_SECONDS)
        while not slow_call.done():
            tasks.create_task(call("echo", b"small"))
            await asyncio.wait([slow_call], timeout=case.interval_seconds)
    return failures
