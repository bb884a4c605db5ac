"""A mock of a node's API port on loopback, with responses supplied by the test."""

import json
import socket
import socketserver
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

OK = {"rollcall-request-id": "r", "rollcall-device-id": "d", "rollcall-node": "n1", "rollcall-index": "7"}


@dataclass
class Request:
    path: str
    headers: dict[str, str]
    body: bytes


@dataclass
class Answer:
    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=lambda: dict(OK))
    #: If set, the response is a stream of these messages instead of `body`. A `None` item closes
    #: the connection. Without one, the connection stays open after the last message.
    messages: Iterable[dict[str, Any] | None] | None = None


def failure(status: int, outcome: str, **fields: Any) -> Answer:
    body = json.dumps({"outcome": outcome, "message": "words", **fields}).encode()
    return Answer(status, body, {"content-type": "application/json", "rollcall-outcome": outcome})


@dataclass
class HttpNode:
    url: str = ""
    requests: list[Request] = field(default_factory=list)
    connections: int = 0
    #: The number of rejected WebSocket handshakes. Their connections are not counted in `connections`.
    handshakes: int = 0
    #: The number of open connections.
    open: int = 0


@contextmanager
def http_node(answer: Callable[[Request], Answer | None]) -> Iterator[HttpNode]:
    """Responds to each request with the result of `answer`. If that is None, closes the connection instead."""
    node = HttpNode()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def setup(self) -> None:
            super().setup()
            self.is_counted = False
            node.open += 1

        def finish(self) -> None:
            node.open -= 1
            super().finish()

        def do_GET(self) -> None:
            """Rejects a handshake, as a proxy without WebSocket support does."""
            node.handshakes += 1
            self.send_error(404)

        def do_POST(self) -> None:
            node.connections += not self.is_counted
            self.is_counted = True
            body = self.rfile.read(int(self.headers["content-length"]))
            request = Request(self.path, {name.lower(): value for name, value in self.headers.items()}, body)
            node.requests.append(request)
            response = answer(request)
            if response is None:
                self.close_connection = True
                return
            self.send_response(response.status)
            if response.messages is not None:
                self._stream(response.messages)
                return
            for name, value in {**response.headers, "content-length": str(len(response.body))}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.body)

        def _stream(self, messages: Iterable[dict[str, Any] | None]) -> None:
            self.send_header("transfer-encoding", "chunked")
            self.end_headers()
            self.close_connection = True
            for message in messages:
                if message is None:
                    return
                line = json.dumps(message).encode() + b"\n"
                self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
            # Block until the client disconnects.
            self.rfile.read(1)

        def log_message(self, *_: object) -> None:
            pass

    class Server(ThreadingHTTPServer):
        daemon_threads = True
        request_queue_size = 1_000

    with Server(("127.0.0.1", 0), Handler) as server:
        node.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield node
        finally:
            server.shutdown()


@contextmanager
def raw_node(serve: Callable[[socket.socket], None]) -> Iterator[str]:
    """Hands each connection to a function after the start of its request has arrived. Yields the URL."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(4_096)
            with suppress(OSError):
                serve(self.request)

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
