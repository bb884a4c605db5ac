"""Starts Rollcall nodes with default settings."""

import asyncio
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import tools
from harness.errors import BenchmarkError
from harness.http_client import HttpClient
from harness.links import NEAR_ADDRESS
from harness.processes import Lab, Process

LOOPBACK = "127.0.0.1"


@dataclass(frozen=True)
class Node:
    """A running node. `ca` is set if its listeners use TLS."""

    process: Process
    api_port: int
    ca: Path | None

    @property
    def device_port(self) -> int:
        """The port of the device listener, which is also reachable over emulated links."""
        return self.api_port + 1

    @property
    def mqtt_port(self) -> int:
        """The port of the MQTT listener, if it is enabled."""
        return self.api_port + 4

    def client(self) -> HttpClient:
        """Returns a new client of the API listener."""
        return HttpClient(LOOPBACK, self.api_port, tls=self._tls())

    async def is_ready(self) -> bool:
        """Returns the result of the readiness probe."""
        return (await self._monitoring().request("GET", "/readyz")).status == 200

    async def metric(self, name: str) -> float:
        """Returns the value of a metric that has no labels."""
        response = await self._monitoring().request("GET", "/metrics")
        for line in response.body.decode().splitlines():
            if line.startswith(f"{name} "):
                return float(line.split()[1])
        raise BenchmarkError(f"{self.process.name} does not export the metric {name}")

    async def check_no_connection_lost(self) -> None:
        """Fails if a device has lost its connection, even if it has reconnected since."""
        if lost := await self.metric("rollcall_device_sessions_lost_total"):
            raise BenchmarkError(f"devices lost {lost:.0f} connections to {self.process.name}")

    def _monitoring(self) -> HttpClient:
        return HttpClient(LOOPBACK, self.api_port + 3, tls=self._tls())

    def _tls(self) -> ssl.SSLContext | None:
        return ssl.create_default_context(cafile=self.ca) if self.ca else None


async def start_cluster(
    lab: Lab,
    size: int,
    *,
    tls: bool = False,
    first_port: int = 7400,
    mqtt: bool = False,
    prefixes: Sequence[Sequence[object]] = (),
) -> list[Node]:
    """Starts a cluster, and waits until all of its nodes are ready. `prefixes` precede the nodes' commands."""
    rollcall = lab.binaries / "rollcall"
    ports = [first_port + 10 * index for index in range(size)]
    flags: list[object] = ["--insecure", "--bootstrap-expect", size]
    flags += ["--join", ",".join(f"{LOOPBACK}:{port + 2}" for port in ports)]
    ca = None
    if tls:
        directory = lab.scratch / f"tls-{first_port}"
        tools.run(rollcall, "tls", "init", directory, "--node", f"node={LOOPBACK},{NEAR_ADDRESS}")
        flags += ["--tls-cert", directory / "node.pem", "--tls-key", directory / "node-key.pem"]
        ca = directory / "ca.pem"

    nodes = []
    for port, prefix in zip(ports, prefixes or [()] * size, strict=True):
        name = f"node-{port}"
        command = [*prefix, rollcall, "serve", *flags, "--name", name, "--data-dir", lab.scratch / name]
        command += ["--api-addr", f"{LOOPBACK}:{port}", "--device-addr", f"0.0.0.0:{port + 1}"]
        command += ["--peer-addr", f"{LOOPBACK}:{port + 2}", "--http-addr", f"{LOOPBACK}:{port + 3}"]
        command += ["--mqtt-addr", f"{LOOPBACK}:{port + 4}"] if mqtt else []
        nodes.append(Node(lab.start(name, command), port, ca))
    await asyncio.gather(*(lab.until(f"{node.process.name} to be ready", node.is_ready) for node in nodes))
    return nodes


async def start_node(lab: Lab, *, tls: bool = False, first_port: int = 7400) -> Node:
    """Starts a cluster of one node."""
    return (await start_cluster(lab, 1, tls=tls, first_port=first_port))[0]
