"""Starts devices with the Rust agent or one of the packages. Java has only the first two actions.

| Action | Payload | Reply |
|---|---|---|
| `echo` | anything | the payload |
| `zeros` | a number, and any number of line feeds | that many zero bytes |
| `sleep` | seconds to wait | empty |
| `content` (not in JavaScript) | see `programs.content` | the requested content |
"""

import asyncio
import enum
import resource
from collections.abc import Sequence
from dataclasses import dataclass

from harness import tools
from harness.errors import BenchmarkError
from harness.links import NEAR_ADDRESS, Link
from harness.nodes import LOOPBACK, Node
from harness.processes import Lab, Process

HTTP_SERVER_PORT = 8080
"""The port of `programs.http_server`, to which the Rust agent passes `content` calls."""

SLOW_START_SECONDS = 10
"""A node sends a new device its full share of calls only after this time."""


class Library(enum.StrEnum):
    """The implementation of a device."""

    RUST = "Rust agent"
    PYTHON = "Python"
    JAVASCRIPT = "JavaScript"


@dataclass(frozen=True)
class Device:
    """An attached device. It is the only member of the group with the same name."""

    name: str
    process: Process

    def path(self, action: str) -> str:
        """Returns the HTTP path that calls this device by name."""
        return f"/v1/groups/{self.name}/actions/{action}?device_id={self.name}&timeout=100s"


async def start_device(
    lab: Lab,
    node: Node,
    library: Library,
    label: str,
    *,
    link: Link | None = None,
    port: int | None = None,
    capacity: int = 256,
    heartbeat_seconds: int | None = None,
    agent_flags: Sequence[str] = (),
    has_blocking_actions: bool = True,
) -> Device:
    """Starts a device, and waits until it replies to a call.

    The device runs behind `link`, if given. `port` replaces the node's device port with that of a proxy.
    `agent_flags` are passed to the Rust agent. With `has_blocking_actions`, it runs all handlers on a second
    thread.
    """
    name = f"{library.name.lower()}-{label}"
    address = f"{NEAR_ADDRESS if link else LOOPBACK}:{port or node.device_port}"
    secure = "s" if node.ca else ""
    env = {}
    command: list[object]
    if library is Library.RUST:
        command = [lab.binaries / "rollcall-agent", "--server", f"http{secure}://{address}"]
        command += ["--device-id", name, "--group", name, "--capacity", capacity]
        command += ["--action", "echo=echo"]
        if has_blocking_actions:
            command += ["--action", "sleep=exec:xargs sleep"]
            command += ["--action", "zeros=exec:xargs -I N head -c N /dev/zero"]
        command += ["--action", f"content=http://{LOOPBACK}:{HTTP_SERVER_PORT}/content"]
        command += ["--heartbeat", f"{heartbeat_seconds}s"] if heartbeat_seconds else []
        command += ["--ca", node.ca] if node.ca else []
        command += agent_flags
    else:
        command = lab.python("device") if library is Library.PYTHON else lab.javascript("device")
        command += [f"ws{secure}://{address}", name, capacity, heartbeat_seconds or 0]
        env = {"SSL_CERT_FILE": str(node.ca), "NODE_EXTRA_CA_CERTS": str(node.ca)} if node.ca else {}
    device = Device(name, lab.start(name, link.far_command(command) if link else command, env=env))
    await wait_for_echo(lab, node, device)
    return device


async def start_java_device(
    lab: Lab, node: Node, label: str, *, link: Link | None = None, port: int | None = None, capacity: int = 256
) -> Device:
    """Like `start_device`, for the Java library with the JVM's default settings. The first call builds it."""
    classes = lab.scratch / "java"
    class_path = f"{classes}:{classes / '*'}"
    if not classes.exists():
        tools.run(tools.REPOSITORY / "agent/java/build", classes)
        tools.run(tools.find("javac"), "-cp", class_path, "-d", classes, tools.FIELD / "programs/EchoDevice.java")
    name = f"java-{label}"
    url = f"ws://{NEAR_ADDRESS if link else LOOPBACK}:{port or node.device_port}"
    command = [tools.find("java"), "-cp", class_path, "EchoDevice", url, name, capacity]
    device = Device(name, lab.start(name, link.far_command(command) if link else command))
    await wait_for_echo(lab, node, device)
    return device


async def start_idle_devices(lab: Lab, node: Node, count: int) -> Process:
    """Simulates `count` devices of the group `idle`, each with a gRPC connection, and waits until they are attached."""
    open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if open_files < count + 1000:
        raise BenchmarkError(f"{count} devices need {count + 1000} open files, but `ulimit -Hn` is {open_files}")
    command = [lab.binaries / "rollcall", "bench", "idle", "echo", "--rate", 0, "--duration", "24h", "--yes"]
    command += ["--devices", count, "--device-connections", count]
    command += ["--addr", f"http://{LOOPBACK}:{node.api_port}"]
    command += ["--device-addr", f"http://{LOOPBACK}:{node.device_port}"]
    process = lab.start("devices", command)

    async def all_attached() -> bool:
        await asyncio.sleep(1)
        return await node.metric("rollcall_device_sessions") == count

    await lab.until(f"{count} devices to attach", all_attached, seconds=180)
    return process


async def wait_for_echo(lab: Lab, node: Node, device: Device) -> None:
    """Waits until a device replies to a call."""
    client = node.client()

    async def replies() -> bool:
        return (await client.request("POST", device.path("echo"), b"ready")).body == b"ready"

    await lab.until(f"{device.name} to attach", replies)


async def finish_slow_start() -> None:
    """Waits until the devices that have been started receive their full share of calls."""
    await asyncio.sleep(SLOW_START_SECONDS)
