"""A minimal Protocol Buffers codec for dataclasses.

Fields are declared with the functions below, for example `number: int = uint(1)`. Decoding skips
unknown fields, and encoding omits default values.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar, cast

from .limits import DURATION_MAX

T = TypeVar("T")

VARINT, FIXED64, BYTES, FIXED32 = 0, 1, 2, 5


class MalformedFrame(ValueError):
    """The bytes are not a valid protocol frame."""


def _field(number: int, kind: str, of: type | None = None, **default: Any) -> Any:
    return dataclasses.field(metadata={"number": number, "kind": kind, "of": of}, **default)


def uint(number: int) -> int:
    """Declares an unsigned integer or enum field."""
    return cast(int, _field(number, "uint", default=0))


def flag(number: int) -> bool:
    """Declares a `bool` field."""
    return cast(bool, _field(number, "flag", default=False))


def text(number: int) -> str:
    """Declares a `string` field."""
    return cast(str, _field(number, "text", default=""))


def data(number: int) -> bytes:
    """Declares a `bytes` field."""
    return cast(bytes, _field(number, "data", default=b""))


def seconds(number: int) -> float | None:
    """Declares a `google.protobuf.Duration` field, in seconds. Decoding clamps it to between 0 and `DURATION_MAX`."""
    return cast("float | None", _field(number, "seconds", default=None))


def texts(number: int) -> list[str]:
    """Declares a `repeated string` field."""
    return cast("list[str]", _field(number, "texts", default_factory=list))


def datas(number: int) -> list[bytes]:
    """Declares a `repeated bytes` field."""
    return cast("list[bytes]", _field(number, "datas", default_factory=list))


def pairs(number: int) -> dict[str, str]:
    """Declares a `map<string, string>` field."""
    return cast("dict[str, str]", _field(number, "pairs", default_factory=dict))


def message(number: int, of: type[T]) -> T | None:
    """Declares a nested message field."""
    return cast("T | None", _field(number, "message", of, default=None))


#: Cache of each message type's fields: field number to name, kind and nested type.
_known: dict[type, dict[int, tuple[str, str, type | None]]] = {}


def _fields(of: type) -> dict[int, tuple[str, str, type | None]]:
    if of not in _known:
        declared = [(field.name, field.metadata) for field in dataclasses.fields(of)]
        _known[of] = {metadata["number"]: (name, metadata["kind"], metadata["of"]) for name, metadata in declared}
    return _known[of]


def varint(value: int) -> bytes:
    """Encodes an unsigned integer."""
    if value < 0x80:
        return bytes((value,))
    if value < 0x4000:
        return (value & 0x7F | (value & 0x3F80) << 1 | 0x80).to_bytes(2, "little")
    if value < 0x20_0000:
        return (value & 0x7F | (value & 0x3F80) << 1 | (value & 0x1F_C000) << 2 | 0x8080).to_bytes(3, "little")
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


#: A memoized `varint`, for values that recur, such as lengths.
cached_varint = lru_cache(maxsize=4_096)(varint)


def encode_uint(number: int, value: int) -> bytes:
    """Encodes a varint field, or nothing if `value` is 0."""
    return cached_varint(number << 3) + varint(value) if value else b""


def delimited(number: int, value: bytes) -> bytes:
    """Encodes a length-delimited field."""
    return b"".join((cached_varint(number << 3 | BYTES), cached_varint(len(value)), value))


def encode_seconds(value: float) -> bytes:
    """Encodes a `google.protobuf.Duration`."""
    whole, nanos = divmod(round(value * 1e9), 1_000_000_000)
    parts = ((1, whole), (2, nanos))
    return b"".join(encode_uint(number, part) for number, part in parts)


def encode_pair(key: str, value: str) -> bytes:
    """Encodes an entry of a `map<string, string>`."""
    return b"".join(delimited(number, part.encode()) for number, part in ((1, key), (2, value)) if part)


def encode(value: object) -> bytes:
    """Encodes a message."""
    out: list[bytes] = []
    for number, (name, kind, _) in _fields(type(value)).items():
        part = getattr(value, name)
        if kind in ("uint", "flag"):
            out.append(encode_uint(number, int(part)))
        elif kind in ("text", "data"):
            if part:
                out.append(delimited(number, part.encode() if kind == "text" else part))
        elif kind == "texts":
            out += (delimited(number, one.encode()) for one in part)
        elif kind == "datas":
            out += (delimited(number, one) for one in part)
        elif kind == "pairs":
            out += (delimited(number, encode_pair(key, value)) for key, value in part.items())
        elif part is not None:
            out.append(delimited(number, encode_seconds(part) if kind == "seconds" else encode(part)))
    return b"".join(out)


def read_varint(buffer: bytes, at: int) -> tuple[int, int]:
    """Returns the unsigned integer at offset `at`, and the offset after it."""
    if at + 2 < len(buffer):
        first = buffer[at]
        if first < 0x80:
            return first, at + 1
        second = buffer[at + 1]
        if second < 0x80:
            return first & 0x7F | second << 7, at + 2
        third = buffer[at + 2]
        if third < 0x80:
            return first & 0x7F | (second & 0x7F) << 7 | third << 14, at + 3
    value = 0
    for shift in range(0, 70, 7):
        if at >= len(buffer):
            raise MalformedFrame("truncated varint")
        byte = buffer[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFF_FFFF_FFFF_FFFF, at
    raise MalformedFrame("a varint is longer than ten bytes")


def raw_fields(buffer: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yields the number and undecoded value of each field in `buffer`."""
    at = 0
    while at < len(buffer):
        key, at = read_varint(buffer, at)
        number, wire = key >> 3, key & 7
        if number == 0:
            raise MalformedFrame("invalid field number 0")
        if wire == VARINT:
            value, at = read_varint(buffer, at)
            yield number, value
            continue
        if wire == BYTES:
            length, at = read_varint(buffer, at)
        elif wire in (FIXED64, FIXED32):
            length = 8 if wire == FIXED64 else 4
        else:
            raise MalformedFrame(f"field {number} has the unknown wire type {wire}")
        if at + length > len(buffer):
            raise MalformedFrame(f"field {number} is truncated")
        yield number, buffer[at : at + length]
        at += length


class Keys(NamedTuple):
    """The key bytes that `scan` accepts for a message type, by wire type."""

    delimited: frozenset[int]
    varint: frozenset[int]


def keys_of(of: type) -> Keys:
    """Returns the keys of a message's singular fields, and of the field numbers up to 15 that it does not declare."""
    kinds = {number: kind for number, (_, kind, _) in _fields(of).items()}

    def keys(wire: int, *accepted: str) -> frozenset[int]:
        return frozenset(number << 3 | wire for number in range(1, 16) if kinds.get(number) in (None, *accepted))

    return Keys(keys(BYTES, "text", "data", "seconds"), keys(VARINT, "uint", "flag"))


def scan(buffer: bytes, at: int, end: int, keys: Keys) -> dict[int, Any] | None:
    """Returns the undecoded fields in `buffer[at:end]` by their key byte, `field number << 3 | wire type`.

    This is the fast way to read a message. It returns None if the message is malformed or has other keys, in which
    case it needs `decode`.
    """
    delimited_keys, varint_keys = keys
    fields: dict[int, Any] = {}
    try:
        while at < end:
            key = buffer[at]
            value = buffer[at + 1]
            at += 2
            if value > 0x7F:
                # Subtracting 1 from each byte cancels the continuation bit of the byte before it.
                shift = 7
                while (byte := buffer[at]) > 0x7F:
                    value += byte - 1 << shift
                    shift += 7
                    at += 1
                    if shift > 63:
                        return None
                value += byte - 1 << shift
                at += 1
            if key in delimited_keys:
                fields[key] = buffer[at : (at := at + value)]
            elif key in varint_keys:
                fields[key] = value
            else:
                return None
    except IndexError:
        return None
    return fields if at == end <= len(buffer) else None


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError as error:
        raise MalformedFrame("a string field is not valid UTF-8") from error


_DURATION_KEYS = Keys(frozenset(), frozenset((0x08, 0x10)))


def decode_seconds(value: bytes) -> float:
    """Decodes a `google.protobuf.Duration`, and clamps it to between 0 and `DURATION_MAX`."""
    if fields := scan(value, 0, len(value), _DURATION_KEYS):
        duration: float = fields.get(0x08, 0) + fields.get(0x10, 0) / 1e9
        if duration <= DURATION_MAX:
            return duration
    parts = {1: 0, 2: 0}
    for number, part in raw_fields(value):
        if number in parts and isinstance(part, int):
            # Seconds and nanoseconds are both signed.
            parts[number] = part - (1 << 64) if part >> 63 else part
    return min(max(parts[1] + parts[2] / 1e9, 0.0), DURATION_MAX)


def _decode_pair(value: bytes) -> tuple[str, str]:
    parts = {1: "", 2: ""}
    for number, part in raw_fields(value):
        if number in parts and isinstance(part, bytes):
            parts[number] = _text(part)
    return parts[1], parts[2]


#: Decoders for length-delimited fields, by kind.
_DECODERS: dict[str, Callable[[bytes], Any]] = {
    "text": _text,
    "texts": _text,
    "data": bytes,
    "datas": bytes,
    "seconds": decode_seconds,
    "pairs": _decode_pair,
}


def decode(of: type[T], buffer: bytes) -> T:
    """Decodes a message of type `of`.

    Raises:
        MalformedFrame: `buffer` is not a valid encoding of that type.
    """
    value, fields = of(), _fields(of)
    for number, part in raw_fields(buffer):
        if number not in fields:
            continue
        name, kind, inner = fields[number]
        if isinstance(part, int) != (kind in ("uint", "flag")):
            raise MalformedFrame(f"{of.__name__}.{name} has the wrong wire type")
        if isinstance(part, int):
            setattr(value, name, bool(part) if kind == "flag" else part)
            continue
        read = decode(inner, part) if inner else _DECODERS[kind](part)
        if kind in ("texts", "datas"):
            getattr(value, name).append(read)
        elif kind == "pairs":
            getattr(value, name).update((read,))
        else:
            setattr(value, name, read)
    return value
