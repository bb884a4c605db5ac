"""Starts the servers that a fleet connects to, with TLS on every connection and a token for every client."""

import asyncio
import json
from dataclasses import dataclass
from pathlib import Path

from harness import tools
from harness.nodes import LOOPBACK, Node
from harness.processes import Lab, Process

_API_PORTS = (7400, 7410, 7420)
_ROLE = """
[[roles]]
name = "fleet"
members = ["token:fleet"]
allow = [{ may = ["invoke", "attach", "read"], groups = ["*"], actions = ["*"], devices = ["*"] }]
"""


@dataclass(frozen=True)
class Credentials:
    """A directory with the certificates, the token and the access rules."""

    directory: Path

    @classmethod
    def create(cls, lab: Lab) -> "Credentials":
        """Creates the files."""
        rollcall, directory = lab.binaries / "rollcall", lab.scratch / "credentials"
        tools.run(rollcall, "tls", "init", directory, "--node", f"node={LOOPBACK}")
        rules = tools.run(rollcall, "token", "make", "fleet", "--out", directory / "token")
        (directory / "access.toml").write_text(rules + _ROLE)
        return cls(directory)

    @property
    def token(self) -> str:
        """The token of the caller and the devices."""
        return (self.directory / "token").read_text().strip()

    @property
    def files(self) -> tuple[Path, Path, Path]:
        """The servers' certificate, its key, and its CA."""
        return self.directory / "node.pem", self.directory / "node-key.pem", self.directory / "ca.pem"


@dataclass(frozen=True)
class Servers:
    """Running servers. The caller connects to the first one."""

    protocol: str
    processes: list[Process]
    api: str
    device_addresses: list[str]

    def cpu_seconds(self) -> float:
        """Returns the CPU time of all servers."""
        return sum(process.cpu_seconds() for process in self.processes)

    def resident_bytes(self) -> int:
        """Returns the resident memory of all servers."""
        return sum(process.status_bytes("VmRSS") for process in self.processes)


async def start_rollcall(lab: Lab, credentials: Credentials, data: Path) -> Servers:
    """Starts three nodes with default settings, whose data directories are in `data`."""
    certificate, key, ca = credentials.files
    flags: list[object] = ["--bootstrap-expect", 3, "--access", credentials.directory / "access.toml"]
    flags += ["--join", ",".join(f"{LOOPBACK}:{port + 2}" for port in _API_PORTS)]
    flags += ["--tls-cert", certificate, "--tls-key", key]
    flags += ["--peer-cert", certificate, "--peer-key", key, "--peer-ca", ca]
    nodes = []
    for port in _API_PORTS:
        name = f"node-{port}"
        command = [lab.binaries / "rollcall", "serve", *flags, "--name", name, "--data-dir", data / name]
        for offset, listener in enumerate(("api", "device", "peer", "http")):
            command += [f"--{listener}-addr", f"{LOOPBACK}:{port + offset}"]
        nodes.append(Node(lab.start(name, command), port, ca))
    await asyncio.gather(*(lab.until(f"{node.process.name} to be ready", node.is_ready) for node in nodes))
    addresses = [f"{LOOPBACK}:{node.device_port}" for node in nodes]
    return Servers("rollcall", [node.process for node in nodes], f"{LOOPBACK}:{_API_PORTS[0]}", addresses)


async def start_nats(lab: Lab, credentials: Credentials) -> Servers:
    """Starts a cluster of three NATS servers."""
    certificate, key, ca = map(str, credentials.files)
    identity = {"cert_file": certificate, "key_file": key}
    routes = [f"nats://{LOOPBACK}:{port + 2}" for port in _API_PORTS]
    addresses = [f"{LOOPBACK}:{port + 1}" for port in _API_PORTS]
    processes = []
    for port, address in zip(_API_PORTS, addresses, strict=True):
        cluster = {"name": "fleet", "listen": f"{LOOPBACK}:{port + 2}", "routes": routes}
        settings = {
            "listen": address,
            "authorization": {"token": credentials.token},
            "tls": {**identity, "handshake_first": True, "timeout": 10},
            "cluster": {**cluster, "tls": {**identity, "ca_file": ca}},
        }
        file = lab.scratch / f"nats-{port}.conf"
        file.write_text(json.dumps(settings))
        processes.append(lab.start(f"nats-{port}", [tools.NATS_SERVER, "--config", file]))
    for port in _API_PORTS:
        await lab.listening(LOOPBACK, port + 1)
    return Servers("nats", processes, addresses[0], addresses)


async def start_relay(lab: Lab, credentials: Credentials) -> Servers:
    """Starts one `bench relay`."""
    certificate, key, _ = credentials.files
    address = f"{LOOPBACK}:{_API_PORTS[0]}"
    process = lab.start("relay", [lab.binaries / "bench", "relay", address, certificate, key])
    await lab.listening(LOOPBACK, _API_PORTS[0])
    return Servers("nats", [process], address, [address])
