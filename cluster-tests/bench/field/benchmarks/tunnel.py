"""`rollcall forward` beside `ssh -R`: throughput, keystroke latency, CPU time and memory.

The device side runs the Rust agent or ssh, and the server side runs one node and `rollcall forward`,
or sshd. The node uses TLS without access rules, and OpenSSH uses its default cipher. A proxy delays
the connection between the two sides without limiting its rate. It terminates TCP, so the figures
show the flow control of the tunnels, but not TCP's slow start or congestion control.

Each transfer uses a new connection through the tunnel, and is timed from the first byte sent to the
last byte received. Memory is the peak resident memory (VmHWM) of newly started processes, minus
their resident memory (VmRSS) while idle.
"""

import argparse
import enum
import random
import socket
import time
from collections.abc import Callable, Mapping

from harness import traffic, tunnels
from harness.options import positive_float, positive_int
from harness.processes import Lab
from harness.table import Goal, Table, percentile
from harness.traffic import MIB
from harness.tunnels import RollcallTunnel, SshTunnel, Tunnel

ROUNDS = 3
TOOLS = ("ssh", "ssh-keygen", "sshd", "setpriv")
USES_PACKAGES = False

ROUND_TRIP_SECONDS = 0.1
MEBIBYTES = 1024
# Longer than the 5 s for which a device holds a request, so that requests are repeated.
STALL_SECONDS = 6
# Eight keys per second on average. The pauses vary, so that some keys precede the previous echo.
KEY_PAUSE_SECONDS = (0.025, 0.225)
DIRECT_SECONDS = 0.5

THROUGHPUT_GOAL = Goal("ratio", "≥", 0.7)
ECHO_GOAL = Goal("value", "≤", 1.2)
MEMORY_GOAL = Goal("value", "≤", 64)

Clocks = Mapping[str, Callable[[], float]]
"""Functions that return the CPU seconds used so far, by name."""


class Direction(enum.StrEnum):
    """The direction of a transfer."""

    FROM_DEVICE = "From the device"
    TO_DEVICE = "To the device"

    def order(self, caller: socket.socket, device: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Returns the sender and the receiver."""
        return (device, caller) if self is Direction.FROM_DEVICE else (caller, device)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument(
        "--seconds", type=positive_float, default=4, help="length of a throughput measurement (default: %(default)s)"
    )
    parser.add_argument("--keys", type=positive_int, default=50, help="keystrokes per round (default: %(default)s)")
    parser.add_argument(
        "--mebibytes",
        type=positive_int,
        default=MEBIBYTES,
        help="size of a transfer whose memory is measured (default: %(default)s)",
    )
    parser.add_argument(
        "--stall-seconds",
        type=positive_float,
        default=STALL_SECONDS,
        help="how long the receiver of that transfer stalls (default: %(default)s)",
    )


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    await compare_on_loopback(lab, options)
    await compare_with_delay(lab, options)
    await measure_memory(lab, options)


async def compare_on_loopback(lab: Lab, options: argparse.Namespace) -> None:
    """Measures throughput and CPU time without a delay."""
    rollcall = await tunnels.start_rollcall(lab, 0)
    ssh = await tunnels.start_ssh(lab, 0)
    rollcall_clocks = {role: process.cpu_seconds for role, process in rollcall.processes().items()}
    # sshd serves each connection in a child process.
    ssh_clocks = {"ssh": ssh.ssh.cpu_seconds, "sshd": ssh.sshd.tree_cpu_seconds}

    rates = Table(f"Throughput on loopback. OpenSSH uses {ssh.cipher()}:", ssh.name)
    cpu = Table("CPU seconds per GiB on loopback:", ssh.name)
    for _ in range(options.rounds):
        for direction in Direction:
            rate, ours = await measure_throughput(rollcall, direction, options.seconds, rollcall_clocks)
            ssh_rate, theirs = await measure_throughput(ssh, direction, options.seconds, ssh_clocks)
            rates.add(direction, rate, ssh_rate, "MB/s", THROUGHPUT_GOAL)
            cpu.add(f"{direction}: agent, or ssh", ours["agent"], theirs["ssh"])
            cpu.add(f"{direction}: node and forward, or sshd", ours["node"] + ours["forward"], theirs["sshd"])
            cpu.add(f"{direction}: node", ours["node"], None)
            cpu.add(f"{direction}: forward", ours["forward"], None)
            cpu.add(f"{direction}: source and sink", ours["benchmark"], theirs["benchmark"])
    rates.print()
    await print_direct_rate(lab, 0)
    cpu.print()
    await stop(lab, rollcall, ssh)


async def compare_with_delay(lab: Lab, options: argparse.Namespace) -> None:
    """Measures keystrokes and throughput with the device `ROUND_TRIP_SECONDS` away."""
    rollcall = await tunnels.start_rollcall(lab, ROUND_TRIP_SECONDS)
    ssh = await tunnels.start_ssh(lab, ROUND_TRIP_SECONDS)
    table = Table(f"With a round trip of {ROUND_TRIP_SECONDS * 1000:g} ms:", ssh.name)
    generator = random.Random(1)
    for _ in range(options.rounds):
        for direction in Direction:
            rate, _ = await measure_throughput(rollcall, direction, options.seconds, {})
            ssh_rate, _ = await measure_throughput(ssh, direction, options.seconds, {})
            table.add(direction, rate, ssh_rate, "MB/s", THROUGHPUT_GOAL)
        pauses = [generator.uniform(*KEY_PAUSE_SECONDS) for _ in range(options.keys)]
        ours = await measure_echoes(rollcall, pauses)
        theirs = await measure_echoes(ssh, pauses)
        for percent in (50, 95):
            figure = f"Round trips per keystroke's echo, p{percent}"
            table.add(figure, percentile(ours, percent), percentile(theirs, percent), goal=ECHO_GOAL)
    table.print()
    await print_direct_rate(lab, ROUND_TRIP_SECONDS)
    await stop(lab, rollcall, ssh)


async def measure_memory(lab: Lab, options: argparse.Namespace) -> None:
    """Measures how much each process grows during a transfer on loopback."""
    stall = f"a receiver that stalls for {options.stall_seconds:g} s"
    table = Table(f"Growth of peak resident memory while {options.mebibytes:,} MiB are sent to {stall}:")
    goal = MEMORY_GOAL if options.mebibytes >= MEBIBYTES else None
    for _ in range(options.rounds):
        for direction in Direction:
            # Memory that an allocator kept from an earlier transfer would hide the growth.
            rollcall = await tunnels.start_rollcall(lab, 0)
            processes = rollcall.processes()
            idle = {role: process.status_bytes("VmRSS") for role, process in processes.items()}
            with rollcall.connect() as ends:
                await traffic.transfer(*direction.order(*ends), options.mebibytes, options.stall_seconds)
            lab.check()
            for role, process in processes.items():
                table.add(f"{direction}: {role}", (process.status_bytes("VmHWM") - idle[role]) / MIB, None, "MiB", goal)
            await stop(lab, rollcall)
    table.print()


async def measure_throughput(
    tunnel: Tunnel, direction: Direction, seconds: float, clocks: Clocks
) -> tuple[float, dict[str, float]]:
    """Returns the rate in MB/s, and the CPU seconds per GiB of `clocks` and of the benchmark itself."""
    clocks = {**clocks, "benchmark": time.process_time}
    with tunnel.connect() as ends:
        before = {name: clock() for name, clock in clocks.items()}
        size, elapsed = await traffic.flood(*direction.order(*ends), seconds)
        gibibytes = size / (1024 * MIB)
        return size / elapsed / 1e6, {name: (clock() - before[name]) / gibibytes for name, clock in clocks.items()}


async def measure_echoes(tunnel: Tunnel, pauses: list[float]) -> list[float]:
    """Returns the latency of each keystroke's echo, in round trips."""
    with tunnel.connect() as (caller, device):
        return [seconds / ROUND_TRIP_SECONDS for seconds in await traffic.type_keys(caller, device, pauses)]


async def print_direct_rate(lab: Lab, round_trip_seconds: float) -> None:
    """Prints the throughput without a tunnel. A tunnel that comes close to it is limited by the benchmark."""
    direct = await tunnels.start_direct(lab, round_trip_seconds)
    rate, _ = await measure_throughput(direct, Direction.FROM_DEVICE, DIRECT_SECONDS, {})
    print(f"Without a tunnel, the same path carries {rate:,.0f} MB/s.\n", flush=True)


async def stop(lab: Lab, rollcall: RollcallTunnel, ssh: SshTunnel | None = None) -> None:
    """Stops the tunnels. Fails if the agent has reconnected, which a tunnel would hide."""
    lab.check()
    await rollcall.node.check_no_connection_lost()
    for process in (*rollcall.processes().values(), *((ssh.ssh, ssh.sshd) if ssh else ())):
        lab.stop(process)
