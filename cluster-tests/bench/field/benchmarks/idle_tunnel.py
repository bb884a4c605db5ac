"""Daily traffic of a device with one idle tunnel, compared with a device that has none.

Both use TLS and a link of their own, whose interface counts whole IP packets in both directions.
"""

import argparse
import asyncio

from benchmarks.idle import LONGEST_HEARTBEAT_SECONDS
from harness.devices import HTTP_SERVER_PORT, Library, start_device
from harness.errors import BenchmarkError
from harness.links import Link, Shape, start_link
from harness.nodes import LOOPBACK, Node, start_node
from harness.options import positive_float
from harness.processes import Lab
from harness.table import Goal, Table

ROUNDS = 1
TOOLS = ()
USES_PACKAGES = False

FORWARD_PORT = 8000
# A tunnel polls for 15 s before it counts as idle.
SETTLE_SECONDS = 30
RESPONSE_SECONDS = 30


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument(
        "--seconds", type=positive_float, default=600, help="length of the window (default: %(default)s)"
    )


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    node = await start_node(lab, tls=True)
    links = [await start_link(lab, Shape()) for _ in range(2)]
    await start_device(lab, node, Library.RUST, "plain", link=links[1], heartbeat_seconds=LONGEST_HEARTBEAT_SECONDS)
    reader, writer = await open_tunnel(lab, node, links[0])
    await asyncio.sleep(SETTLE_SECONDS)

    table = Table(f"IP traffic per day with an idle tunnel, from a window of {options.seconds:g} s:", "No tunnel")
    for _ in range(options.rounds):
        before = {link.interface: link.ip_bytes() for link in links}
        await asyncio.sleep(options.seconds)
        ours, plain = ((link.ip_bytes() - before[link.interface]) / options.seconds * 86_400 / 1000 for link in links)
        table.add("Rust agent, heartbeat of 5 min", ours, plain or None, "KB", Goal("value", "≤", 1000))

    # A tunnel that has closed would cause little traffic too.
    writer.write(b"POST /echo HTTP/1.1\r\nhost: device\r\ncontent-length: 1\r\n\r\n!")
    if not (await asyncio.wait_for(reader.readline(), RESPONSE_SECONDS)).startswith(b"HTTP/"):
        raise BenchmarkError("the idle tunnel has closed")
    writer.close()
    await node.check_no_connection_lost()
    table.print()


async def open_tunnel(lab: Lab, node: Node, link: Link) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Starts a device and an HTTP server behind `link`, and connects to that server through a tunnel."""
    lab.start("http-server", link.far_command([*lab.helper("http_server"), HTTP_SERVER_PORT]))
    await lab.listening(link.far_address, HTTP_SERVER_PORT)
    flags = ["--action", f"service=tcp:{LOOPBACK}:{HTTP_SERVER_PORT}"]
    device = await start_device(
        lab, node, Library.RUST, "tunnel", link=link, heartbeat_seconds=LONGEST_HEARTBEAT_SECONDS, agent_flags=flags
    )
    command: list[object] = [lab.binaries / "rollcall", "forward", device.name, "service", "--device", device.name]
    command += ["--listen", f"{LOOPBACK}:{FORWARD_PORT}", "--addr", f"https://{LOOPBACK}:{node.api_port}"]
    lab.start("forward", [*command, "--ca", node.ca])
    await lab.listening(LOOPBACK, FORWARD_PORT)
    return await asyncio.open_connection(LOOPBACK, FORWARD_PORT)
