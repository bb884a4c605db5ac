"""Starts TCP tunnels to a device, with Rollcall or with OpenSSH.

    server side                                                      device side
    caller --> rollcall forward --> node <-- [delay proxy] <-- rollcall-agent --> service
    caller -----------------------> sshd <-- [delay proxy] <-- ssh -R ----------> service

The benchmark is both the caller and the service, so it holds both ends of each connection.
"""

import asyncio
import contextlib
import itertools
import re
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import tools
from harness.devices import Library, start_device
from harness.errors import BenchmarkError
from harness.nodes import LOOPBACK, Node, start_node
from harness.processes import Lab, Process

# A connection that makes no progress for this long ends the benchmark.
TIMEOUT_SECONDS = 30
# sshd runs as this account, which exists only in its mount namespace. As root, it would need the
# account and the directory that installing its package creates.
SSH_USER = "tunnel"
SSH_USER_ID = 65_000

# A node uses five consecutive ports.
_ports = itertools.count(8000, 10)


@dataclass(frozen=True)
class Tunnel:
    """A path from `port` on the server side to the listener `service` on the device side."""

    lab: Lab
    name: str
    port: int
    service: socket.socket

    @contextlib.contextmanager
    def connect(self) -> Iterator[tuple[socket.socket, socket.socket]]:
        """Opens a connection, and yields the caller's and the device's end. A socket error ends the benchmark."""
        try:
            with self._open() as ends:
                yield ends
        except OSError as error:
            self.lab.check()
            raise BenchmarkError(f"a connection through {self.name} failed: {error}") from error

    async def wait_until_open(self) -> None:
        """Waits until a connection reaches the service."""

        def opens() -> bool:
            with self._open():
                return True

        try:
            await self.lab.until(f"{self.name} to accept connections", lambda: asyncio.to_thread(opens))
        except TimeoutError:
            raise BenchmarkError(f"{self.name} accepted a connection, but did not pass it to the service") from None

    @contextlib.contextmanager
    def _open(self) -> Iterator[tuple[socket.socket, socket.socket]]:
        with socket.create_connection((LOOPBACK, self.port)) as caller, self.service.accept()[0] as device:
            for end in (caller, device):
                end.settimeout(TIMEOUT_SECONDS)
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                # Keeps the round trips that open the connection out of the measurements.
                for sender, receiver in ((device, caller), (caller, device)):
                    sender.sendall(b"!")
                    if receiver.recv(1) != b"!":
                        raise ConnectionError("the first byte did not arrive")
                yield caller, device
            finally:
                # Unlike `close`, this wakes the threads that are still blocked after a failure.
                for end in (caller, device):
                    with contextlib.suppress(OSError):
                        end.shutdown(socket.SHUT_RDWR)


@dataclass(frozen=True)
class RollcallTunnel(Tunnel):
    """`rollcall forward`, one node and the Rust agent. Both connections to the node use TLS."""

    agent: Process
    node: Node
    forward: Process

    def processes(self) -> dict[str, Process]:
        """Returns the three processes by role."""
        return {"agent": self.agent, "node": self.node.process, "forward": self.forward}


@dataclass(frozen=True)
class SshTunnel(Tunnel):
    """`ssh -R` and its server."""

    ssh: Process
    sshd: Process

    def cipher(self) -> str:
        """Returns the cipher that was negotiated."""
        match = re.search(r"cipher: (\S+)", self.ssh.log.read_text())
        if match is None:
            raise BenchmarkError(f"{self.ssh.log} does not name a cipher")
        return match[1]


async def start_rollcall(lab: Lab, round_trip_seconds: float) -> RollcallTunnel:
    """Starts a tunnel through a node of its own."""
    service, service_port = _listen()
    node = await start_node(lab, tls=True, first_port=next(_ports))
    device = await start_device(
        lab,
        node,
        Library.RUST,
        "tunnel",
        port=await _delay(lab, node.device_port, round_trip_seconds),
        capacity=8,
        agent_flags=["--action", f"service=tcp:{LOOPBACK}:{service_port}"],
    )
    port = next(_ports)
    command = [lab.binaries / "rollcall", "forward", device.name, "service", "--device", device.name]
    command += ["--listen", f"{LOOPBACK}:{port}", "--addr", f"https://{LOOPBACK}:{node.api_port}", "--ca", str(node.ca)]
    tunnel = RollcallTunnel(lab, "rollcall forward", port, service, device.process, node, lab.start("forward", command))
    await tunnel.wait_until_open()
    return tunnel


async def start_ssh(lab: Lab, round_trip_seconds: float) -> SshTunnel:
    """Starts a tunnel through an sshd of its own. Neither end reads the host's configuration or keys."""
    service, service_port = _listen()
    sshd_port = next(_ports)
    directory = lab.scratch / f"ssh-{sshd_port}"
    directory.mkdir()
    for key in ("host", "device"):
        tools.run(tools.find("ssh-keygen"), "-t", "ed25519", "-N", "", "-f", directory / key)
    (directory / "known_hosts").write_text(f"* {(directory / 'host.pub').read_text()}")
    sshd = await _start_sshd(lab, directory, sshd_port)

    settings = {
        "BatchMode": "yes",
        "ExitOnForwardFailure": "yes",
        "GlobalKnownHostsFile": "none",
        "IdentityAgent": "none",
        "IdentityFile": directory / "device",
        "UserKnownHostsFile": directory / "known_hosts",
    }
    port = next(_ports)
    # `-v` logs the cipher, and nothing for each packet.
    command: list[object] = [tools.find("ssh"), "-v", "-N", "-F", "none"]
    command += [f"-o{name}={value}" for name, value in settings.items()]
    command += ["-R", f"{LOOPBACK}:{port}:{LOOPBACK}:{service_port}"]
    command += ["-p", await _delay(lab, sshd_port, round_trip_seconds), f"{SSH_USER}@{LOOPBACK}"]
    tunnel = SshTunnel(lab, "ssh -R", port, service, lab.start("ssh", command), sshd)
    await tunnel.wait_until_open()
    return tunnel


async def start_direct(lab: Lab, round_trip_seconds: float) -> Tunnel:
    """Starts a path with the same delay but no tunnel, which shows the limits of the benchmark itself."""
    service, service_port = _listen()
    port = await _delay(lab, service_port, round_trip_seconds)
    if port != service_port:
        # The proxy has passed on the connection that tested whether it was listening.
        (await asyncio.to_thread(service.accept))[0].close()
    return Tunnel(lab, "the direct path", port, service)


async def _start_sshd(lab: Lab, directory: Path, port: int) -> Process:
    (directory / "sshd_config").write_text(f"""
        ListenAddress {LOOPBACK}:{port}
        HostKey {directory}/host
        AuthorizedKeysFile {directory}/device.pub
        AuthenticationMethods publickey
        PidFile none
        # The temporary directory above the keys is writable by all users.
        StrictModes no
    """)
    # `SSH_USER` may have no access to the checkout in which sshd was unpacked.
    sshd = shutil.copy(tools.find("sshd"), directory)
    (directory / "passwd").write_text(f"{SSH_USER}:*:{SSH_USER_ID}:{SSH_USER_ID}::{directory}:/bin/false\n")
    lab.scratch.chmod(0o711)
    for path in (directory, *directory.iterdir()):
        shutil.chown(path, SSH_USER_ID)
    script = 'mount --bind "$0" /etc/passwd && exec "$@"'
    command: list[object] = [tools.find("unshare"), "--mount", "sh", "-c", script, directory / "passwd"]
    command += [tools.find("setpriv"), "--reuid", SSH_USER_ID, "--regid", SSH_USER_ID, "--clear-groups"]
    process = lab.start("sshd", [*command, sshd, "-D", "-e", "-f", directory / "sshd_config"])
    await lab.listening(LOOPBACK, port)
    return process


def _listen() -> tuple[socket.socket, int]:
    port = next(_ports)
    service = socket.create_server((LOOPBACK, port))
    service.settimeout(TIMEOUT_SECONDS)
    return service, port


async def _delay(lab: Lab, upstream_port: int, round_trip_seconds: float) -> int:
    """Returns a port that leads to `upstream_port` with the given delay."""
    if not round_trip_seconds:
        return upstream_port
    port = next(_ports)
    lab.start("proxy", [*lab.helper("delay_proxy"), port, upstream_port, round_trip_seconds / 2])
    await lab.listening(LOOPBACK, port)
    return port
