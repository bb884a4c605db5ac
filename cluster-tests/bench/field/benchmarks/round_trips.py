"""Round trips per echo when the device is 100 ms away.

A proxy delays the device's connection without limiting its rate. The floor is a plain HTTP echo
through the same kind of proxy. Each round takes the fastest of three calls.
"""

import argparse
import os

from harness.devices import HTTP_SERVER_PORT, Library, start_device
from harness.http_client import HttpClient
from harness.nodes import LOOPBACK, start_node
from harness.processes import Lab
from harness.table import Goal, Table, size_name

ROUNDS = 3
TOOLS = ("node",)
USES_PACKAGES = True

ROUND_TRIP_SECONDS = 0.1
DEVICE_PROXY_PORT = 9000
HTTP_PROXY_PORT = 9001
# Payload bytes, and the goal in round trips.
SIZES = ((100, 1.4), (70_000, 1.4), (500_000, 1.4), (16_000_000, 6))


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds no options."""


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab)
    lab.start("http-server", [*lab.helper("http_server"), HTTP_SERVER_PORT])
    await lab.listening(LOOPBACK, HTTP_SERVER_PORT)
    for port, upstream in ((DEVICE_PROXY_PORT, node.device_port), (HTTP_PROXY_PORT, HTTP_SERVER_PORT)):
        lab.start("proxy", [*lab.helper("delay_proxy"), port, upstream, ROUND_TRIP_SECONDS / 2])
        await lab.listening(LOOPBACK, port)
    devices = {
        library: await start_device(lab, node, library, "far", port=DEVICE_PROXY_PORT, capacity=16)
        for library in Library
    }

    rollcall = node.client()
    http = HttpClient(LOOPBACK, HTTP_PROXY_PORT)
    table = Table("Round trips per echo, with the device 100 ms away:", "Plain HTTP")
    for _ in range(options.rounds):
        for size, goal in SIZES:
            payload = os.urandom(size)
            floor = await round_trips(http, "/echo", payload)
            for library, device in devices.items():
                value = await round_trips(rollcall, device.path("echo"), payload)
                table.add(f"{size_name(size)}, {library}", value, floor, goal=Goal("value", "≤", goal))
    table.print()


async def round_trips(client: HttpClient, path: str, payload: bytes) -> float:
    """Returns the duration of the fastest of three echoes, in round trips."""
    return min([await client.call(path, payload, payload) for _ in range(3)]) / ROUND_TRIP_SECONDS
