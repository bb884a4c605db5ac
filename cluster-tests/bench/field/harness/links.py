"""Connects further network namespaces to the benchmark's own through emulated links.

    near namespace (nodes, callers)                      far namespace (devices)
    NEAR_ADDRESS on a TUN device  <-- programs.link -->  far_address on a TUN device

The emulator forwards IP packets, so both ends run the kernel's TCP.
"""

import fcntl
import ipaddress
import itertools
import os
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import tools
from harness.errors import BenchmarkError
from harness.processes import Lab, Process

NEAR_ADDRESS = "10.0.0.1"

# From <linux/if_tun.h>.
_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x0001
_IFF_NO_PI = 0x1000

_numbers = itertools.count(1)


@dataclass(frozen=True)
class Shape:
    """The properties of a link. All but `round_trip_seconds` apply to each direction."""

    round_trip_seconds: float = 0.1
    bits_per_second: int = 5_000_000
    queue_bytes: int = 125_000
    loss: float = 0
    # The default of Linux and Android. It is set per route, so the host's default has no effect.
    congestion_control: str = "cubic"

    def __str__(self) -> str:
        return (
            f"{self.round_trip_seconds * 1000:g} ms round trip, {self.bits_per_second / 1e6:g} Mbit/s, "
            f"{self.loss * 100:g}% loss and a queue of {self.queue_bytes / 1000:g} KB in each direction, "
            f"TCP with {self.congestion_control}"
        )


@dataclass(frozen=True)
class Link:
    """An emulated link, and the namespace at its far end."""

    interface: str
    far_address: str
    emulator: Process
    namespace_holder: Process

    def far_command(self, command: Sequence[object]) -> list[object]:
        """Returns a command that runs `command` in the far namespace."""
        return [tools.find("nsenter"), "--net", "--target", self.namespace_holder.popen.pid, *command]

    def set_rate(self, bits_per_second: int) -> None:
        """Changes the rate of both directions, for the packets that are not yet queued."""
        self.emulator.write_line(str(bits_per_second))

    def ip_bytes(self) -> int:
        """Returns the bytes carried in both directions so far, including IP and TCP headers."""
        for line in Path("/proc/net/dev").read_text().splitlines():
            name, _, counters = line.partition(":")
            if name.strip() == self.interface:
                received, sent = counters.split()[0:9:8]
                return int(received) + int(sent)
        raise BenchmarkError(f"the interface {self.interface} has disappeared")


async def start_link(lab: Lab, shape: Shape, seed: int = 0) -> Link:
    """Creates a namespace and a link to it. `seed` determines which packets are lost."""
    number = next(_numbers)
    near, far = f"near{number}", f"far{number}"
    far_address = str(ipaddress.ip_address(NEAR_ADDRESS) + number)

    descriptors = [_open_tun(near), _open_tun(far)]
    arguments = [*descriptors, shape.round_trip_seconds / 2, shape.bits_per_second, shape.queue_bytes, shape.loss, seed]
    command = [*lab.helper("link"), *arguments]
    emulator = lab.start(f"link-{number}", command, pipe=True, is_controlled=True, pass_fds=descriptors)
    for descriptor in descriptors:
        os.close(descriptor)
    hold = [tools.find("unshare"), "--net", "sh", "-c", "echo ready; exec sleep infinity"]
    holder = lab.start(f"namespace-{number}", hold, pipe=True)
    await emulator.read_line()
    await holder.read_line()

    link = Link(near, far_address, emulator, holder)
    ip = tools.find("ip")
    far_ip = link.far_command([ip])
    tools.run(ip, "link", "set", far, "netns", holder.popen.pid)
    tools.run(*far_ip, "link", "set", "lo", "up")
    _configure([ip], near, NEAR_ADDRESS, far_address, shape)
    _configure(far_ip, far, far_address, NEAR_ADDRESS, shape)
    return link


def _open_tun(name: str) -> int:
    try:
        descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    except OSError as error:
        raise BenchmarkError(f"cannot create a TUN device, which emulated links require: {error}") from error
    return descriptor


def _configure(ip: Sequence[object], interface: str, local: str, remote: str, shape: Shape) -> None:
    if Path("/proc/sys/net/ipv6").exists():
        # IPv6 router solicitations would count as traffic of the device.
        tools.run(*ip, "link", "set", interface, "addrgenmode", "none")
    tools.run(*ip, "address", "add", local, "dev", interface)
    tools.run(*ip, "link", "set", interface, "up")
    tools.run(*ip, "route", "add", remote, "dev", interface, "congctl", shape.congestion_control)
