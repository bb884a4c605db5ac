"""A minimal HTTP/1.1 client codec that performs no I/O."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from contextlib import suppress
from dataclasses import dataclass

from . import limits

#: Headers whose value is a list, which a peer may spread over several lines.
_LISTS = ("connection", "rollcall-metadata")


class BadResponse(ValueError):
    """The response is malformed, truncated or too large."""


@dataclass
class Response:
    """A complete response, or one part of a streaming response."""

    status: int
    headers: dict[str, str]
    body: bytes
    #: True if the connection can be used for another request.
    is_reusable: bool


def encode_request(
    target: str, host: str, headers: Iterable[tuple[str, str]], body: bytes, method: str = "POST"
) -> bytes:
    """Serializes a request. Header names and values must be ASCII without line breaks."""
    lines = [f"{method} {target} HTTP/1.1", f"host: {host}", f"content-length: {len(body)}"]
    lines += (f"{name}: {value}" for name, value in headers)
    head = "\r\n".join(lines)
    if not head.isascii() or any(end in line for line in lines for end in "\r\n\0"):
        raise ValueError("the request line or a header contains a non-ASCII character, a line break or NUL")
    return head.encode() + b"\r\n\r\n" + body


class ResponseReader:
    """Parses one response incrementally.

    The parser is a generator that yields when it needs more input, so it reads each byte once
    regardless of how the input is split.
    """

    def __init__(self) -> None:
        #: True once any bytes have been received.
        self.has_begun = False
        self._input = _Input()
        self._parser = _parse(self._input)
        self._head: Response | None = None
        self._body = bytearray()
        #: The length of the prefix of `_body` that is known to contain no newline.
        self._searched = 0

    def feed(self, data: bytes) -> Response | None:
        """Consumes received bytes, where empty `data` means EOF. Returns the response once it is complete.

        Raises:
            BadResponse: The response is malformed, truncated or too large.
        """
        self.has_begun |= bool(data)
        self._input.buffer += data
        self._input.has_ended = not data
        for parsed in self._parser:
            if parsed is None:
                if data:
                    return None
                raise BadResponse("truncated response body" if self._head else "missing or truncated response headers")
            if isinstance(parsed, Response):
                self._head = parsed
            else:
                self._body += parsed
                if len(self._body) > limits.BODY_BYTES:
                    raise BadResponse(f"the response is longer than {limits.BODY_BYTES} bytes")
        if self._head is None or not self._input.is_parsed:
            raise BadResponse("the response was malformed")
        is_reusable = self._head.is_reusable and not self._input.buffer and bool(data)
        return Response(self._head.status, self._head.headers, bytes(self._body), is_reusable)

    def part(self) -> Response | None:
        """Removes and returns the complete lines of a streaming response, or None if there are none yet."""
        if self._head is None or self._head.status != 200:
            return None
        end = self._body.rfind(b"\n", self._searched) + 1
        lines = bytes(self._body[:end])
        del self._body[:end]
        self._searched = len(self._body)
        return Response(200, self._head.headers, lines, is_reusable=False) if lines else None


class _Input:
    """The bytes that the parser has not consumed. Its generators yield None to wait for more."""

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.has_ended = False
        self.is_parsed = False

    def line(self, max_bytes: int) -> Generator[None, None, str]:
        """Takes one line of at most `max_bytes` bytes."""
        searched = 0
        while (end := self.buffer.find(b"\r\n", searched, max(max_bytes, 0))) < 0:
            if len(self.buffer) >= max_bytes:
                raise BadResponse(f"the response has more than {limits.HEADER_BYTES} bytes of headers")
            searched = max(len(self.buffer) - 1, 0)
            yield None
        return self.take(end + 2)[:-2].decode("latin-1")

    def lines(self, max_bytes: int) -> Generator[None, None, list[str]]:
        """Takes lines up to an empty one, of at most `max_bytes` bytes together."""
        lines = []
        while line := (yield from self.line(max_bytes)):
            lines.append(line)
            max_bytes -= len(line) + 2
        return lines

    def body(self, length: int) -> Generator[bytearray | None, None, None]:
        """Yields `length` bytes as they arrive."""
        while length:
            piece = self.take(length)
            length -= len(piece)
            yield piece or None

    def take(self, max_bytes: int) -> bytearray:
        """Takes up to `max_bytes` bytes."""
        piece = self.buffer[:max_bytes]
        del self.buffer[:max_bytes]
        return piece


def _parse(source: _Input) -> Generator[Response | bytearray | None, None, None]:
    """Yields the response head, then pieces of the body, and None whenever more input is needed."""
    max_bytes = limits.HEADER_BYTES
    while True:
        lines = yield from source.lines(max_bytes)
        head = parse_head(lines)
        if head.status >= 200:
            break
        # Skip an interim (1xx) response.
        max_bytes -= sum(map(len, lines))
    yield head
    if head.headers.get("transfer-encoding", "").lower() == "chunked":
        while size := _number((yield from source.line(limits.HEADER_BYTES)).partition(";")[0].strip(), 16):
            yield from source.body(size)
            if (yield from source.line(limits.HEADER_BYTES)):
                raise BadResponse("a chunk is longer than its declared size")
        # Trailers.
        yield from source.lines(limits.HEADER_BYTES)
    elif "content-length" in head.headers:
        yield from source.body(_number(head.headers["content-length"], 10))
    elif head.status not in (204, 304):
        # The body extends to the end of the connection.
        while source.buffer or not source.has_ended:
            yield source.take(len(source.buffer)) or None
    source.is_parsed = True


def parse_head(lines: list[str]) -> Response:
    """Parses the status line and headers into a `Response` with an empty body."""
    version, _, rest = (lines[0] if lines else "").partition(" ")
    if not version.startswith("HTTP/1."):
        raise BadResponse("the response is not HTTP/1.1")
    values: dict[str, list[str]] = {}
    for line in lines[1:]:
        name, _, value = line.partition(":")
        values.setdefault(name.strip().lower(), []).append(value.strip())
    headers = {name: ",".join(each) if name in _LISTS else each[-1] for name, each in values.items()}
    connection = headers.get("connection", "").lower()
    keeps_alive = "close" not in connection and (version == "HTTP/1.1" or "keep-alive" in connection)
    return Response(_number(rest[:3], 10), headers, b"", keeps_alive)


def _number(text: str, base: int) -> int:
    if len(text) <= 20 and text.isascii() and text.isalnum():
        with suppress(ValueError):
            return int(text, base)
    raise BadResponse(f"invalid number {text[:40]!r} in the response")
