"""Tests connecting with slow DNS, dead addresses and slow handshakes, and calls after a pause."""

import asyncio
import socket
import ssl
import sys
import threading
import time
from contextlib import closing, contextmanager

import pytest
from device_node import TIMEOUT
from http_node import Answer, http_node
from stream_node import play
from test_commands import both
from websockets.asyncio.server import serve

from rollcall_gateway import AsyncClient, Client, NotExecuted, _network
from rollcall_gateway._caller import limits as caller_limits
from rollcall_gateway._core import limits
from rollcall_gateway._worker.connect import open_connection

STALL = 1.0


@pytest.fixture(autouse=True)
def short_timeouts(monkeypatch) -> None:
    monkeypatch.setattr(limits, "DIAL_TIMEOUT", STALL)
    monkeypatch.setattr(caller_limits, "CONNECT_TIMEOUT", STALL)
    monkeypatch.setattr(caller_limits, "ATTEMPTS", 1)
    monkeypatch.setattr(_network, "HANDSHAKE_FALLBACK", STALL)
    monkeypatch.setenv("no_proxy", "*")


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, TIMEOUT))


def resolve_name(monkeypatch, ports, delay=0.0) -> None:
    """Resolves every name to loopback addresses with these ports."""

    def getaddrinfo(_host, _port, *_, flags=0, **_options):
        if flags & socket.AI_NUMERICHOST:
            raise socket.gaierror
        time.sleep(delay)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port)) for port in ports]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


@contextmanager
def dead_port():
    """Yields a port whose accept queue is full, so that it drops connection attempts."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server, socket.create_connection(server.getsockname()):
        yield server.getsockname()[1]


async def dial(url) -> None:
    (await open_connection(url, "/", None)).transport.abort()


def test_device_connects_despite_slow_lookup_and_dead_first_address(monkeypatch) -> None:
    async def scenario(dead) -> None:
        async with serve(lambda peer: peer.wait_closed(), "127.0.0.1", 0) as server:
            resolve_name(monkeypatch, [dead, server.sockets[0].getsockname()[1]], delay=1.5 * STALL)
            await dial("ws://node.invalid:1")
            assert server.is_serving()

    with dead_port() as dead:
        run(scenario(dead))


@pytest.mark.parametrize("multiplex", [True, False])
def test_caller_connects_despite_slow_lookup_and_dead_first_address(multiplex, monkeypatch) -> None:
    with dead_port() as dead, http_node(lambda _: Answer(body=b"reply")) as node:
        resolve_name(monkeypatch, [dead, int(node.url.rpartition(":")[2])], delay=1.5 * STALL)
        assert run(AsyncClient("http://node.invalid:1", multiplex=multiplex).call("g", "a")).payload == b"reply"


@pytest.mark.skipif(sys.platform != "linux", reason="NOT RUN: only Linux reports the progress of a handshake")
def test_slow_handshake_outlasts_the_stall_timeout() -> None:
    async def trickle(reader, writer) -> None:
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            for line in (b"HTTP/1.1 418 Slow\r\n", *[b"a: b\r\n"] * 8, b"content-length: 0\r\n\r\n"):
                await asyncio.sleep(STALL / 5)
                writer.write(line)

    async def scenario() -> None:
        async with await asyncio.start_server(trickle, "127.0.0.1", 0) as server:
            with pytest.raises(Exception, match="HTTP 418"):
                await dial(f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}")

    run(scenario())


def test_slow_tls_handshake_of_blocking_client_outlasts_the_stall_timeout() -> None:
    def trickle(server) -> None:
        with server.accept()[0] as connection:
            connection.recv(65_536)
            # A fatal `handshake_failure` alert.
            for byte in bytes([21, 3, 3, 0, 2, 2, 40]):
                time.sleep(STALL / 4)
                connection.sendall(bytes([byte]))

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=trickle, args=(server,), daemon=True).start()
        with pytest.raises(ssl.SSLError, match="HANDSHAKE_FAILURE"):
            _network.connect_blocking(*server.getsockname(), ssl.create_default_context(), STALL, TIMEOUT)


def test_errors_name_the_step_that_timed_out() -> None:
    with dead_port() as dead, socket.create_server(("127.0.0.1", 0)) as hung:
        for port, step in ((dead, "the TCP connection"), (hung.getsockname()[1], "the TLS handshake")):
            with pytest.raises(NotExecuted, match=f"{step} timed out"):
                Client(f"https://127.0.0.1:{port}").call("g", "a")
            with pytest.raises(NotExecuted, match=f"{step} timed out"):
                run(AsyncClient(f"https://127.0.0.1:{port}").call("g", "a"))
        with pytest.raises(TimeoutError, match="the WebSocket handshake timed out"):
            run(dial(f"ws://127.0.0.1:{hung.getsockname()[1]}"))


def test_device_follows_a_redirect() -> None:
    def redirect(peer, request):
        if request.path != "/":
            return None
        response = peer.respond(307, "")
        response.headers["location"] = "/moved"
        return response

    async def scenario() -> None:
        async with serve(lambda peer: peer.wait_closed(), "127.0.0.1", 0, process_request=redirect) as server:
            connection = await open_connection(f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}", "/", None)
            assert connection.request.path == "/moved"
            await connection.close()

    run(scenario())


@pytest.mark.parametrize("multiplex", [True, False])
def test_call_avoids_a_connection_that_closed_while_the_loop_was_paused(multiplex, monkeypatch) -> None:
    monkeypatch.setattr(caller_limits, "HANDSHAKE_WAIT", TIMEOUT)

    async def script(node, client) -> None:
        first = asyncio.create_task(client.call("g", "a"))
        if multiplex:
            await (await node.stream()).echo()
        await first
        for writer in node.writers:
            writer.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
        time.sleep(0.05)  # noqa: ASYNC251 the pause is the subject of the test
        assert (await client.call("g", "a")).payload == b"http"

    play(script, multiplex=multiplex)


def test_device_avoids_an_address_whose_handshake_has_stalled(monkeypatch) -> None:
    async def scenario(frozen) -> None:
        async with serve(lambda peer: peer.wait_closed(), "127.0.0.1", 0) as server:
            resolve_name(monkeypatch, [frozen, server.sockets[0].getsockname()[1]])
            with pytest.raises(TimeoutError):
                await dial("ws://node.invalid:1")
            await dial("ws://node.invalid:1")

    monkeypatch.setattr(_network, "ADDRESS_DELAY", TIMEOUT)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        run(scenario(frozen.getsockname()[1]))


def test_blocking_caller_avoids_an_address_whose_handshake_has_stalled(monkeypatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen, socket.create_server(("127.0.0.1", 0)) as other:
        resolve_name(monkeypatch, [frozen.getsockname()[1], other.getsockname()[1]])
        with pytest.raises(TimeoutError):
            _network.connect_blocking("node.invalid", 1, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), STALL, TIMEOUT)
        with _network.connect_blocking("node.invalid", 1, None, STALL, TIMEOUT) as connection:
            assert connection.getpeername() == other.getsockname()


@both
def test_pooled_connection_is_not_used_after_the_machine_was_suspended(do, monkeypatch) -> None:
    wall_clock = time.time

    def suspend() -> None:
        monkeypatch.setattr(time, "time", lambda: wall_clock() + 3_600)

    async def call_twice_async(client) -> None:
        await client.call("g", "a")
        suspend()
        await client.call("g", "a")

    def call_twice(client):
        if isinstance(client, AsyncClient):
            return call_twice_async(client)
        client.call("g", "a")
        suspend()
        return client.call("g", "a")

    with http_node(lambda _: Answer()) as node:
        do(node.url, call_twice)
    assert node.connections == 2
