"""Daily traffic of an idle device over TLS, with the default heartbeat and with a long one.

Each device has a link of its own, whose interface counts whole IP packets in both directions,
including TCP keepalives and ACKs. All devices are measured during the same window.
"""

import argparse
import asyncio

from harness.devices import Library, start_device
from harness.links import Shape, start_link
from harness.nodes import start_node
from harness.options import positive_float, positive_int
from harness.processes import Lab
from harness.table import Goal, Table

ROUNDS = 1
TOOLS = ("node",)
USES_PACKAGES = True

LONGEST_HEARTBEAT_SECONDS = 300
# Lets the last ACKs of the handshake and the first call pass before the window opens.
SETTLE_SECONDS = 3


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument(
        "--heartbeat",
        type=positive_int,
        default=LONGEST_HEARTBEAT_SECONDS,
        metavar="SECONDS",
        help="the long heartbeat (default: %(default)s)",
    )
    parser.add_argument(
        "--seconds",
        type=positive_float,
        help="length of the window, ideally a multiple of all heartbeats (default: two long heartbeats)",
    )


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    window = options.seconds or 2 * options.heartbeat
    node = await start_node(lab, tls=True)
    links = {}
    devices = []
    for library in Library:
        for heartbeat in (None, options.heartbeat):
            link = links[library, heartbeat] = await start_link(lab, Shape())
            label = str(heartbeat or "default")
            devices.append(await start_device(lab, node, library, label, link=link, heartbeat_seconds=heartbeat))
    await asyncio.sleep(SETTLE_SECONDS)

    table = Table(f"IP traffic per day of an idle device over TLS, from a window of {window:g} s:", "Default heartbeat")
    goal = Goal("value", "≤", 100) if options.heartbeat >= LONGEST_HEARTBEAT_SECONDS else None
    for _ in range(options.rounds):
        before = {key: link.ip_bytes() for key, link in links.items()}
        await asyncio.sleep(window)
        daily = {key: (link.ip_bytes() - before[key]) / window * 86_400 / 1000 for key, link in links.items()}
        for library in Library:
            figure = f"{library}, heartbeat of {options.heartbeat} s"
            table.add(figure, daily[library, options.heartbeat], daily[library, None] or None, "KB", goal)

    # A device that has disconnected would cause little traffic too.
    client = node.client()
    for device in devices:
        await client.call(device.path("echo"), b"awake", b"awake")
    await node.check_no_connection_lost()
    table.print()
