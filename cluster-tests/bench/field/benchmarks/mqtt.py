"""MQTT devices beside Mosquitto: calls per second, memory per connection, and reconnects.

The same MQTT 5 responder, a C program on libmosquitto, echoes calls through one node and requests
through one broker. The callers are `rollcall bench` on a gRPC stream, and another C program.

Idle devices then connect to one node of three, or to one broker of three. That server is killed,
and they reconnect to the other two. Memory is the growth of its anonymous resident memory,
without the kernel's socket buffers. No connection uses TLS.
"""

import argparse
import asyncio
import itertools
import resource
import time
from pathlib import Path

from harness import tools
from harness.devices import finish_slow_start
from harness.errors import BenchmarkError
from harness.load import echo_rate
from harness.mqtt_fleet import Fleet
from harness.nodes import LOOPBACK, start_cluster
from harness.options import positive_float, positive_int
from harness.processes import Lab, Process
from harness.table import Goal, Table, size_name

ROUNDS = 3
TOOLS = ("mosquitto", "cc")
USES_PACKAGES = False

DEVICES = 10_000
# Calls in flight, and payload bytes.
LOADS = ((1, 100), (64, 100), (4, 100_000))
# How long the allocators get to return the memory of the handshakes.
SETTLE_SECONDS = 12

_first_ports = itertools.count(8000, 100)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--devices", type=positive_int, default=DEVICES, help="idle devices (default: %(default)s)")
    parser.add_argument("--seconds", type=positive_float, default=3, help="length of a measurement (default: 3)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if open_files < (needed := options.devices * 3 // 2 + 1000):
        raise BenchmarkError(f"{options.devices} devices need {needed} open files, but `ulimit -Hn` is {open_files}")
    await compare_calls(lab, options)
    await compare_fleets(lab, options)


def compile_program(lab: Lab, name: str) -> Path:
    """Builds a C program in `programs`. It needs the Debian package libmosquitto-dev."""
    program = lab.scratch / name
    source = tools.FIELD / f"programs/{name}.c"
    tools.run(tools.find("cc"), "-O2", "-Wall", "-Wextra", "-Werror", source, "-lmosquitto", "-o", program)
    return program


async def start_broker(lab: Lab, port: int) -> Process:
    """Starts Mosquitto without persistence or authentication, and without Nagle's algorithm like a node."""
    config = lab.scratch / f"mosquitto-{port}.conf"
    config.write_text(f"listener {port} {LOOPBACK}\nallow_anonymous true\nset_tcp_nodelay true\nlog_type error\n")
    broker = lab.start("mosquitto", [tools.find("mosquitto"), "-c", config])
    await lab.listening(LOOPBACK, port)
    return broker


async def compare_calls(lab: Lab, options: argparse.Namespace) -> None:
    """Measures the rate of calls to one device."""
    responder = compile_program(lab, "mqtt_responder")
    requester = compile_program(lab, "mqtt_requester")
    (node,) = await start_cluster(lab, 1, first_port=next(_first_ports), mqtt=True)
    broker_port = next(_first_ports)
    processes = [node.process, await start_broker(lab, broker_port)]
    for port in (node.mqtt_port, broker_port):
        processes.append(lab.start("responder", [responder, port, "echo", "echo?capacity=256", "echo"], pipe=True))
        await processes[-1].read_line()
    await finish_slow_start()

    table = Table("Calls per second to one MQTT 5 responder:", "Mosquitto")
    for _ in range(options.rounds):
        for in_flight, size in LOADS:
            arguments = ["x" * size, "--in-flight", in_flight, "--transport", "stream"]
            rate = await echo_rate(lab, node, "echo", arguments, options.seconds)
            broker_rate = float(tools.run(requester, broker_port, "echo", in_flight, size, options.seconds))
            figure = f"{in_flight} in flight, {size_name(size)}"
            goal = Goal("ratio", "≥", 1) if in_flight > 1 else None
            table.add(figure, rate, broker_rate, goal=goal)
    lab.check()
    table.print()
    for process in reversed(processes):
        lab.stop(process)


async def compare_fleets(lab: Lab, options: argparse.Namespace) -> None:
    """Measures the memory and the reconnects of idle devices."""
    count: int = options.devices
    table = Table(f"{count:,} idle MQTT devices on one server:", "Mosquitto")
    memory_goal = Goal("value", "≤", 8) if count == DEVICES else None
    time_goal = Goal("value", "≤", 10) if count == DEVICES else None
    for _ in range(options.rounds):
        ports = [next(_first_ports) for _ in range(3)]
        brokers = [await start_broker(lab, port) for port in ports]
        broker_kilobytes, broker_seconds = await measure_fleet(lab, count, brokers, ports)
        nodes = await start_cluster(lab, 3, first_port=next(_first_ports), mqtt=True)
        processes = [node.process for node in nodes]
        kilobytes, seconds = await measure_fleet(lab, count, processes, [node.mqtt_port for node in nodes])
        table.add("Memory per connection", kilobytes, broker_kilobytes, "KB", memory_goal)
        table.add("All reconnected after kill -9", seconds, broker_seconds, "s", time_goal)
    table.print()


async def measure_fleet(lab: Lab, count: int, servers: list[Process], ports: list[int]) -> tuple[float, float]:
    """Returns the first server's kilobytes per device, and the seconds to replace it. Stops all servers."""
    before = servers[0].anonymous_bytes()
    async with Fleet(count, ports) as fleet:
        await lab.until(f"{count} devices to connect", fleet.is_connected, seconds=180)
        await asyncio.sleep(SETTLE_SECONDS)
        kilobytes = (servers[0].anonymous_bytes() - before) / count / 1000
        if kilobytes <= 0:
            raise BenchmarkError(f"the memory of {servers[0].name} did not grow: use more devices")
        if not await fleet.is_connected():
            raise BenchmarkError("devices disconnected while they were idle")
        killed_at = time.monotonic()
        lab.stop(servers[0])
        await lab.until(f"{count} devices to reconnect", fleet.has_moved, seconds=180)
        seconds = time.monotonic() - killed_at
    for server in servers[1:]:
        lab.stop(server)
    return kilobytes, seconds
