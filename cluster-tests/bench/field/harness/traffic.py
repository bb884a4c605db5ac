"""Sends traffic between the two ends of a TCP connection, and verifies what arrives.

Each end runs on a thread of its own. The system calls and SHA-256 release the GIL.
"""

import asyncio
import hashlib
import os
import socket
import time
from collections.abc import Sequence

from harness.errors import BenchmarkError

MIB = 1 << 20


async def flood(sender: socket.socket, receiver: socket.socket, seconds: float) -> tuple[int, float]:
    """Sends for `seconds`, and returns the number of bytes and the time until the last one arrived.

    Neither end copies the data: the source uses `sendfile`, and the sink discards with `MSG_TRUNC`.
    """

    def send() -> int:
        sent = 0
        while time.monotonic() < started + seconds:
            sent += sender.sendfile(block, 0)
        sender.shutdown(socket.SHUT_WR)
        return sent

    def receive() -> tuple[int, float]:
        unused = bytearray(MIB)
        received = 0
        finished = started
        while count := receiver.recv_into(unused, MIB, socket.MSG_TRUNC):
            received += count
            finished = time.monotonic()
        return received, finished - started

    with os.fdopen(os.memfd_create("block"), "w+b") as block:
        block.write(os.urandom(MIB))
        block.flush()
        started = time.monotonic()
        sent, (received, elapsed) = await asyncio.gather(asyncio.to_thread(send), asyncio.to_thread(receive))
    if received != sent:
        raise BenchmarkError(f"{sent:,} bytes were sent, but {received:,} arrived")
    return received, elapsed


async def transfer(sender: socket.socket, receiver: socket.socket, mebibytes: int, stall_seconds: float) -> None:
    """Sends `mebibytes` to a receiver that stalls halfway, and compares the digests of both ends."""

    def send() -> str:
        digest = hashlib.sha256()
        block = bytearray(os.urandom(MIB))
        for number in range(mebibytes):
            # Without a number, swapped blocks would have the same digest.
            block[:8] = number.to_bytes(8)
            digest.update(block)
            sender.sendall(block)
        sender.shutdown(socket.SHUT_WR)
        return digest.hexdigest()

    def receive() -> tuple[int, str]:
        digest = hashlib.sha256()
        buffer = memoryview(bytearray(MIB))
        received = 0
        while count := receiver.recv_into(buffer):
            digest.update(buffer[:count])
            if received < size // 2 <= received + count:
                time.sleep(stall_seconds)
            received += count
        return received, digest.hexdigest()

    size = mebibytes * MIB
    if timeout := sender.gettimeout():
        sender.settimeout(timeout + stall_seconds)
    expected, (received, actual) = await asyncio.gather(asyncio.to_thread(send), asyncio.to_thread(receive))
    if actual != expected:
        raise BenchmarkError(
            f"{size:,} bytes with SHA-256 {expected} were sent, but {received:,} with {actual} arrived"
        )


async def type_keys(typist: socket.socket, terminal: socket.socket, pauses: Sequence[float]) -> list[float]:
    """Sends one byte after each pause, without waiting for echoes. Returns the seconds until each echo."""
    keys = [bytes([number % 256]) for number in range(len(pauses))]

    def send() -> list[float]:
        times = []
        for key, pause in zip(keys, pauses, strict=True):
            time.sleep(pause)
            times.append(time.monotonic())
            typist.sendall(key)
        return times

    def echo() -> None:
        for _ in keys:
            terminal.sendall(terminal.recv(1))

    def receive() -> list[float]:
        times = []
        for key in keys:
            if (echoed := typist.recv(1)) != key:
                raise BenchmarkError(f"the key {key!r} was echoed as {echoed!r}")
            times.append(time.monotonic())
        return times

    sent, _, received = await asyncio.gather(
        asyncio.to_thread(send), asyncio.to_thread(echo), asyncio.to_thread(receive)
    )
    return [end - start for start, end in zip(sent, received, strict=True)]
