"""A fleet with a TLS connection for each device, beside NATS.

Each system has three servers. A Go caller on the first one calls random devices by ID with 100 bytes. The devices
speak as little of each protocol as an echo needs, so that the servers dominate the cost.
"""

import argparse
import asyncio
import os
import time
from dataclasses import dataclass, field, replace

from harness import tools
from harness.devices import finish_slow_start
from harness.fleet_servers import Credentials, Servers, start_nats, start_relay, start_rollcall
from harness.nodes import LOOPBACK, Node
from harness.options import positive_float, positive_int
from harness.processes import Lab, Process
from harness.table import Goal, Table

ROUNDS = 3
TOOLS = ("go",)
USES_PACKAGES = False

PROGRAM = tools.CACHE / "go-fleet"
# How many times better than NATS each figure should be.
ADVANTAGES = {
    "Server CPU per connecting device": 1.5,
    "2,000 calls/s: server CPU per call": 2.0,
    "2,000 calls/s: p50": 1.2,
    "256 in flight: server CPU per call": 2.2,
    "256 in flight: rate": 1.7,
    "256 in flight, unary: server CPU per call": 1.6,
    "256 in flight, unary: rate": 1.1,
    "A call to all devices": 1.2,
    "Memory per device": 4.0,
    "All connected again after a server is killed": 1.3,
}
RATE = "calls/s"


@dataclass
class Run:
    """The measurement of one system in one round. `figures` has the value and the unit of each figure."""

    lab: Lab
    options: argparse.Namespace
    servers: Servers
    program: Process
    figures: dict[str, tuple[float, str]] = field(default_factory=dict)

    async def command(self, line: str) -> tuple[list[float], float]:
        """Returns the figures of a command of the Go program, and the servers' CPU time in microseconds."""
        before = self.servers.cpu_seconds()
        self.program.write_line(line)
        figures = [float(word) for word in (await self.program.read_line()).split()]
        return figures, (self.servers.cpu_seconds() - before) * 1e6

    async def connect(self) -> None:
        """Connects the devices of the Go program."""
        (seconds,), cpu = await self.command("connect")
        if not self.options.libraries:
            self.figures["All devices connected"] = seconds * 1e3, "ms"
            self.figures["Server CPU per connecting device"] = cpu / self.options.devices, "µs"

    async def idle(self) -> None:
        """Measures the servers while nothing is called."""
        before, began = self.servers.cpu_seconds(), time.monotonic()
        await finish_slow_start()
        share = (self.servers.cpu_seconds() - before) / (time.monotonic() - began)
        self.figures["Server CPU while idle, of a core"] = share * 100, "%"

    async def calls(self) -> None:
        """Measures calls to single devices, and broadcasts."""
        loads = {"2,000 calls/s": "paced 2000", "256 in flight": "closed 256", "256 in flight, unary": "unary 256"}
        for name, load in loads.items():
            (calls, seconds, p50, p99), cpu = await self.command(f"{load} {self.options.seconds}")
            self.figures[f"{name}: server CPU per call"] = cpu / calls, "µs"
            if load.startswith("paced"):
                self.figures |= {f"{name}: p50": (p50, "µs"), f"{name}: p99": (p99, "µs")}
            else:
                self.figures[f"{name}: rate"] = calls / seconds, RATE
        self.figures["A call to all devices"] = (await self.command("all 0"))[0][0] * 1e3, "ms"
        if not self.options.libraries:
            self.figures["The same, if they reply after 200 ms"] = (await self.command("all 0.2"))[0][0] * 1e3, "ms"

    async def kill_server(self) -> None:
        """Kills the last server, whose devices move to the others."""
        *others, killed = self.servers.processes
        self.servers = replace(self.servers, processes=others)
        self.lab.stop(killed)
        (seconds,), _ = await self.command("reconnect")
        self.figures["All connected again after a server is killed"] = seconds * 1e3, "ms"


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--devices", type=positive_int, default=9000, help="size of the fleet (default: 9000)")
    parser.add_argument("--seconds", type=positive_float, default=4, help="length of a measurement (default: 4)")
    variants = parser.add_mutually_exclusive_group()
    variants.add_argument("--libraries", action="store_true", help="build the devices on the Rust crate and nats.go")
    variants.add_argument("--floor", action="store_true", help="compare with one `bench relay` instead of NATS")


def build() -> None:
    """Builds the Go program, which may download modules."""
    directory = tools.FIELD / "programs/go/fleet"
    tools.run(tools.find("go"), "build", "-C", directory, "-o", PROGRAM, env=dict(os.environ))
    tools.install_nats()


async def start_rust_devices(lab: Lab, servers: Servers, credentials: Credentials, count: int) -> None:
    """Simulates devices with the Rust crate, and waits until all are attached."""
    *_, ca = credentials.files
    command = [lab.binaries / "rollcall", "bench", "fleet", "echo", "--rate", 0, "--duration", "24h", "--yes"]
    command += ["--devices", count, "--device-connections", count, "--device-prefix", "d", "--capacity", 64]
    command += ["--addr", f"https://{servers.api}", "--ca", ca, "--token-file", credentials.directory / "token"]
    command += ["--device-addr", ",".join(f"https://{address}" for address in servers.device_addresses)]
    lab.start("devices", command)
    ports = [int(address.removeprefix(f"{LOOPBACK}:")) - 1 for address in servers.device_addresses]
    nodes = [Node(process, port, ca) for process, port in zip(servers.processes, ports, strict=True)]

    async def all_attached() -> bool:
        await asyncio.sleep(1)
        return sum([await node.metric("rollcall_device_sessions") for node in nodes]) == count

    await lab.until(f"{count} devices to attach", all_attached, seconds=180)


async def measure(
    lab: Lab, options: argparse.Namespace, servers: Servers, credentials: Credentials
) -> dict[str, tuple[float, str]]:
    """Returns the figures of one system, and stops it."""
    # NATS has no probe that reports whether its routes are established.
    await asyncio.sleep(3)
    command = [PROGRAM, "-protocol", servers.protocol, "-api", servers.api, "-devices", options.devices]
    command += ["-servers", ",".join(servers.device_addresses), "-ca", credentials.files[2]]
    command += ["-token", credentials.token, f"-nats-client={options.libraries}"]
    empty = servers.resident_bytes()
    measurement = Run(lab, options, servers, lab.start("fleet", command, pipe=True, is_controlled=True))
    if options.libraries and servers.protocol == "rollcall":
        await start_rust_devices(lab, servers, credentials, options.devices)
    else:
        await measurement.connect()
    await measurement.idle()
    await measurement.calls()
    measurement.figures["Memory per device"] = (servers.resident_bytes() - empty) / options.devices / 1024, "KiB"
    if not options.libraries and not options.floor:
        await measurement.kill_server()
    lab.stop_all()
    return measurement.figures


def goal(figure: str, unit: str) -> Goal | None:
    """Returns the goal for the ratio to NATS."""
    if (advantage := ADVANTAGES.get(figure)) is None:
        return None
    return Goal("ratio", "≥", advantage) if unit == RATE else Goal("ratio", "≤", round(1 / advantage, 2))


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    credentials = Credentials.create(lab)
    peer = "Relay" if options.floor else tools.run(tools.NATS_SERVER, "--version").strip()
    table = Table(f"{options.devices:,} devices:", peer)
    for number in range(options.rounds):
        nodes = await start_rollcall(lab, credentials, lab.scratch / f"round-{number}")
        ours = await measure(lab, options, nodes, credentials)
        servers = await (start_relay if options.floor else start_nats)(lab, credentials)
        theirs = await measure(lab, options, servers, credentials)
        for figure, (value, unit) in ours.items():
            table.add(figure, value, theirs[figure][0], unit, None if options.floor else goal(figure, unit))
    table.print()
